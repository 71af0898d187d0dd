//! Text for line-oriented output: escapes, shell words and sizes.

use std::borrow::Cow;

/// Replaces control characters and Unicode line separators by escapes such as `\n`.
pub(crate) fn one_line(text: &str) -> Cow<'_, str> {
    let needs_escape = |c: char| (c.is_control() && c != '\t') || matches!(c, '\u{2028}' | '\u{2029}');
    if !text.contains(needs_escape) {
        return Cow::Borrowed(text);
    }
    let mut line = String::with_capacity(text.len() + 8);
    for c in text.chars() {
        if needs_escape(c) {
            line.extend(c.escape_default());
        } else {
            line.push(c);
        }
    }
    Cow::Owned(line)
}

/// Quotes the text if a shell would not read it as one literal word.
pub(crate) fn shell_word(text: &str) -> String {
    if !text.is_empty()
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"/:._-,=@+%".contains(&byte))
    {
        text.to_owned()
    } else {
        format!("'{}'", text.replace('\'', r"'\''"))
    }
}

/// The words as one line that a shell splits into the same words.
pub(crate) fn shell_line<Word: AsRef<str>>(words: impl IntoIterator<Item = Word>) -> String {
    Vec::from_iter(words.into_iter().map(|word| shell_word(word.as_ref()))).join(" ")
}

/// `1.5 MiB`. The units are binary, as `mb` and `gb` are in `maxmemory`.
pub(crate) fn size(bytes: u64) -> String {
    let units = [("TiB", 40), ("GiB", 30), ("MiB", 20), ("KiB", 10)];
    match units.into_iter().find(|(_, shift)| bytes >> shift > 0) {
        Some((unit, shift)) => format!("{:.1} {unit}", bytes as f64 / (1_u64 << shift) as f64),
        None => format!("{bytes} B"),
    }
}
