//! Wraps long lines at word boundaries to the terminal's width and indents the continuations. Output that
//! does not go to a terminal is left unwrapped, so that it can be searched.

use std::borrow::Cow;
use std::io::IsTerminal;
use textwrap::{Options, WordSplitter};

/// Extra indent of continuation lines.
const CONTINUATION_INDENT: usize = 4;
/// Narrower output would be unreadable.
const COLUMNS_MIN: usize = 40;

pub(crate) fn to_terminal(text: String) -> String {
    match ratatui::crossterm::terminal::size() {
        Ok((columns, _)) if std::io::stdout().is_terminal() => {
            let columns = usize::from(columns).max(COLUMNS_MIN);
            text.lines().flat_map(|text| line(text, columns)).map(|row| row + "\n").collect()
        }
        _ => text,
    }
}

/// Splits one line into rows of at most `columns` terminal columns.
pub(super) fn line(text: &str, columns: usize) -> Vec<String> {
    let indent = text.len() - text.trim_start().len() + CONTINUATION_INDENT;
    let indent = " ".repeat(indent.min(columns / 2));
    // Addresses, paths and flags stay whole, so that they can be copied.
    let options = Options::new(columns)
        .subsequent_indent(&indent)
        .break_words(false)
        .word_splitter(WordSplitter::NoHyphenation);
    textwrap::wrap(text, options).into_iter().map(Cow::into_owned).collect()
}

#[cfg(test)]
mod tests {
    use super::line;

    #[test]
    fn long_lines_wrap_at_word_boundaries() {
        assert_eq!(line("short", 10), ["short"]);
        assert_eq!(line("", 10), [""]);
        assert_eq!(line("  one two three four", 14), ["  one two", "      three", "      four"]);
        assert_eq!(line("--password-file qr", 10), ["--password-file", "    qr"]);
    }

    #[test]
    fn width_is_measured_in_terminal_columns() {
        assert_eq!(line("ääää ääää", 9), ["ääää ääää"]);
        assert_eq!(line("日本語 日本語", 10), ["日本語", "    日本語"]);
    }
}
