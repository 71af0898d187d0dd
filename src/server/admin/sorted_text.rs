//! Binary search in a text table: one row per line, tab-separated columns, sorted by the first column. The
//! text is embedded in the executable and needs no extra memory.

/// Returns the text from the first row whose name is greater than or equal to `name`.
pub fn from<'a>(text: &'a str, name: &str) -> &'a str {
    let bytes = text.as_bytes();
    // Both bounds are always the start of a row or the end of the text.
    let (mut low, mut high) = (0, bytes.len());
    while low < high {
        let middle = low + (high - low) / 2;
        let is_end = |byte: &u8| *byte == b'\n';
        let begin = bytes[low..middle].iter().rposition(is_end).map_or(low, |at| low + at + 1);
        let end = bytes[middle..high].iter().position(is_end).map_or(high, |at| middle + at + 1);
        if name_of(&text[begin..end]) < name {
            low = end;
        } else {
            high = begin;
        }
    }
    &text[low..]
}

/// The row with exactly this name.
pub fn row<'a>(text: &'a str, name: &str) -> Option<&'a str> {
    from(text, name).lines().next().filter(|row| name_of(row) == name)
}

fn name_of(row: &str) -> &str {
    row.trim_end_matches('\n').split('\t').next().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_rows_at_every_position() {
        let text = "append\t3\nclient\t-2\nclient|id\t2\nclient|kill\t-3\nget\t2\nübrig\t1";
        for line in text.lines() {
            let name = name_of(line);
            assert_eq!(row(text, name), Some(line));
            assert!(from(text, name).starts_with(line));
        }
        assert_eq!(from(text, ""), text);
        assert!(from(text, "client|j").starts_with("client|kill"));
        assert_eq!(from(text, "ü~"), "");
        for absent in ["", "a", "clien", "client|", "gets", "zzz", "ü~"] {
            assert_eq!(row(text, absent), None, "{absent}");
        }
        assert_eq!(row("", "get"), None);
    }
}
