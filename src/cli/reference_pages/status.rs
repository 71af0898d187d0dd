//! The keys of the status JSON, from the source of its types.
//!
//! The column `Meaning` is written in the page. A new key starts with its doc comment, and fails the test without one.

use super::{Page, code, table};
use crate::monitoring::status::{json, sample};
use serde_json::Value;
use std::fs;
use std::path::Path;

struct Key {
    name: String,
    kind: &'static str,
    is_optional: bool,
    comment: String,
}

fn sources(dir: &Path) -> String {
    let paths = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    paths.map(|path| if path.is_dir() { sources(&path) } else { fs::read_to_string(path).unwrap() }).collect()
}

fn json_type(rust_type: &str, model: &str) -> &'static str {
    let wrappers = ["Option", "Arc", "Box"];
    let name = rust_type.split(['<', '>']).find(|name| !wrappers.contains(name)).unwrap();
    match name.rsplit("::").next().unwrap() {
        "bool" => "boolean",
        "u16" | "u32" | "u64" | "usize" | "i64" | "Epoch" | "NodeId" | "Offset" => "number",
        "Vec" => "array",
        "BTreeMap" => "object",
        name if name != "Address" && model.contains(&format!("struct {name} {{")) => "object",
        _ => "string",
    }
}

/// The serialized fields of a struct in `base::model`.
fn keys(name: &str) -> Vec<Key> {
    let model = sources(&Path::new(env!("CARGO_MANIFEST_DIR")).join("src/base/model"));
    let (_, rest) = model.split_once(&format!("pub struct {name} {{\n")).expect(name);
    let (mut keys, mut comment, mut attributes) = (Vec::new(), Vec::new(), String::new());
    if name == "Status" {
        keys.push(Key { name: "verdict".into(), kind: "string", is_optional: false, comment: String::new() });
    }
    for line in rest.lines().take_while(|line| *line != "}").map(str::trim) {
        if let Some(text) = line.strip_prefix("/// ") {
            comment.push(text);
        } else if let Some((field, rust_type)) = line.split_once(": ").filter(|_| line.starts_with("pub")) {
            if !attributes.contains("serde(skip)") {
                keys.push(Key {
                    name: field.rsplit(' ').next().unwrap().to_owned(),
                    kind: json_type(rust_type.trim_end_matches(','), &model),
                    is_optional: rust_type.starts_with("Option<")
                        || attributes.contains("skip_serializing_if"),
                    comment: comment.join(" "),
                });
            }
            (comment, attributes) = Default::default();
        } else {
            attributes.push_str(line);
        }
    }
    keys
}

#[test]
fn status_page_is_current() {
    let page = Page::read("docs/reference/status.md");
    page.check(|name| {
        let (_, rest) = page.text.split_once(&format!("generated: {name} -->")).unwrap();
        let (block, _) = rest.split_once(super::BLOCK_END).unwrap();
        let rows = keys(name).into_iter().map(|key| {
            let start = format!("| {} | ", code(&key.name));
            let written = block.lines().find_map(|line| line.strip_prefix(&start)?.strip_suffix(" |"));
            let meaning = written.and_then(|cells| cells.rsplit(" | ").next()).unwrap_or(&key.comment);
            assert!(!meaning.is_empty(), "add the row '{start}MEANING |' to {}", page.path.display());
            let kind = format!("{}{}", key.kind, if key.is_optional { ", optional" } else { "" });
            [code(&key.name), kind, meaning.to_owned()]
        });
        table(["Key", "Type", "Meaning"], rows)
    });
}

#[test]
fn listed_keys_and_types_are_those_of_the_json() {
    let status: Value = serde_json::from_str(&json::text(&sample::failing_over()).unwrap()).unwrap();
    for (name, pointer) in [
        ("Status", ""),
        ("PeerStatus", "/peers/0"),
        ("GroupStatus", "/groups/1"),
        ("FailoverStatus", "/groups/1/failover"),
        ("InstanceStatus", "/groups/1/replicas/0"),
    ] {
        let mut object = status.pointer(pointer).and_then(Value::as_object).unwrap().clone();
        for key in keys(name) {
            let kind = match object.remove(&key.name).unwrap_or_default() {
                Value::Null if key.is_optional => continue,
                Value::Null => "nothing",
                Value::Bool(_) => "boolean",
                Value::Number(_) => "number",
                Value::String(_) => "string",
                Value::Array(_) => "array",
                Value::Object(_) => "object",
            };
            assert_eq!(kind, key.kind, "{} of {name}", key.name);
        }
        assert!(object.is_empty(), "{name} has keys that are not listed: {object:?}");
    }
}
