//! Edits of the lists in a YAML file. Comments outside the edited list are always kept.
//!
//! An edit fails unless the result differs from the original in exactly the wanted value.

use super::place;
use serde_yaml::{Mapping, Value};

const UNSUITABLE: &str = "it is not valid YAML with one top-level key on each line";

/// Sets the top-level `key` to a list of strings. An empty list removes the key.
pub(crate) fn set_list(text: &str, key: &str, items: &[String]) -> Result<String, String> {
    let mut wanted = parse(text)?;
    let mut block = Vec::new();
    if items.is_empty() {
        wanted.shift_remove(key);
    } else {
        wanted.insert(key.into(), items.iter().map(String::as_str).collect());
        block.push(format!("{key}:"));
        block.extend(items.iter().map(|item| format!("  - {}", serde_json::Value::from(item.as_str()))));
    }
    checked(with_block(text, key, &block), &wanted)
}

/// Sets the top-level `key` to any value.
pub(crate) fn set(text: &str, key: &str, value: &Value) -> Result<String, String> {
    let mut wanted = parse(text)?;
    wanted.insert(key.into(), value.clone());
    checked(with_block(text, key, &serialize(key, value)?), &wanted)
}

/// Sets `key` in an item of the top-level `list`. The item must have a `name`.
pub(crate) fn set_in_item(
    text: &str,
    list: &str,
    index: usize,
    key: &str,
    value: &Value,
) -> Result<String, String> {
    let mut wanted = parse(text)?;
    let item = wanted.get_mut(list).and_then(|items| items.get_mut(index)?.as_mapping_mut());
    item.ok_or(UNSUITABLE)?.insert(key.into(), value.clone());
    let line = serialize(key, value)?.concat();
    let in_place = with_line(text, &format!("{list}[{index}]"), key, &line);
    if let Some(Ok(edited)) = in_place.map(|edited| checked(edited, &wanted)) {
        return Ok(edited);
    }
    set(text, list, wanted.get(list).ok_or(UNSUITABLE)?)
}

/// Replaces the line of `key` in `item`, or adds one below the item's name.
fn with_line(text: &str, item: &str, key: &str, new: &str) -> Option<String> {
    let mut lines = Vec::from_iter(text.lines().map(str::to_owned));
    if let Some((number, column)) = place::find(text, &format!("{item}.{key}"), 0) {
        let line = lines.get_mut(number.checked_sub(1)?)?;
        *line = format!("{}{new}", line.get(..column.checked_sub(1)?)?);
    } else {
        let (number, column) = place::find(text, &format!("{item}.name"), 0)?;
        lines.insert(number.min(lines.len()), format!("{}{new}", " ".repeat(column.checked_sub(1)?)));
    }
    Some(lines.join("\n") + "\n")
}

/// Replaces the lines of a top-level key, or adds them at the end.
fn with_block(text: &str, key: &str, block: &[String]) -> String {
    let mut lines = Vec::from_iter(text.lines());
    let start = place::find(text, key, 0).map_or(lines.len(), |(number, _)| number.saturating_sub(1));
    let start = start.min(lines.len());
    let following =
        lines.iter().skip(start + 1).take_while(|line| line.is_empty() || line.starts_with([' ', '-', '#']));
    // The comments after the last item belong to the next key.
    let is_value = |line: &str| !line.trim().is_empty() && !line.starts_with('#');
    let length = following.zip(2..).filter(|(line, _)| is_value(line)).last().map_or(1, |(_, length)| length);
    let end = (start + length).min(lines.len());
    lines.splice(start..end, block.iter().map(String::as_str));
    lines.join("\n") + "\n"
}

fn serialize(key: &str, value: &Value) -> Result<Vec<String>, String> {
    let text = serde_yaml::to_string(&Mapping::from_iter([(key.into(), value.clone())]));
    Ok(text.map_err(|_| UNSUITABLE)?.lines().map(str::to_owned).collect())
}

fn parse(text: &str) -> Result<Mapping, String> {
    serde_yaml::from_str(text).map_err(|_| UNSUITABLE.to_owned())
}

fn checked(text: String, wanted: &Mapping) -> Result<String, String> {
    if parse(&text)? == *wanted { Ok(text) } else { Err(UNSUITABLE.to_owned()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_of_an_item_changes_in_place() {
        let text = "masters:\n  - name: a\n  - name: b\n    # mine\n    quorum: 2\n# next\nid: 1\n";
        let set = |key: &str| set_in_item(text, "masters", 1, key, &3.into()).unwrap();
        assert_eq!(set("quorum"), text.replace("quorum: 2", "quorum: 3"));
        assert_eq!(set("other"), text.replace("b\n", "b\n    other: 3\n"));
    }

    #[test]
    fn a_list_in_flow_style_is_written_again() {
        let text = "masters:\n  - { name: a, quorum: 2 }\n\n# next\nid: 1\n";
        let edited = set_in_item(text, "masters", 0, "quorum", &3.into()).unwrap();
        assert_eq!(edited, "masters:\n- name: a\n  quorum: 3\n\n# next\nid: 1\n");
    }

    #[test]
    fn a_list_is_replaced_added_and_removed() {
        let text = "users:\n- a\n# old\n- b\n# next\nid: 1\n";
        let items = ["c #1".to_owned()];
        assert_eq!(set_list(text, "users", &items).unwrap(), "users:\n  - \"c #1\"\n# next\nid: 1\n");
        assert_eq!(set_list(text, "users", &[]).unwrap(), "# next\nid: 1\n");
        assert_eq!(set_list("id: 1", "users", &items).unwrap(), "id: 1\nusers:\n  - \"c #1\"\n");
    }

    #[test]
    fn an_edit_that_would_change_other_keys_fails() {
        for text in ["{users: [a], id: 1}\n", "users: &all [a]\nother: *all\n", "users: [\n"] {
            assert!(set_list(text, "users", &["b".to_owned()]).is_err(), "{text}");
        }
    }
}
