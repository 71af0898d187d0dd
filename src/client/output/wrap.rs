//! Wraps long lines at word boundaries to the terminal's width and indents the continuations. Output that
//! does not go to a terminal is left unwrapped, so that it can be searched.

use std::borrow::Cow;
use std::io::IsTerminal;
use textwrap::{Options, WordSplitter};

/// Extra indent of continuation lines.
const CONTINUATION_INDENT: usize = 4;
/// Narrower output would be unreadable.
const COLUMNS_MIN: usize = 40;
const NO_BREAK_SPACE: &str = "\u{a0}";

pub(crate) fn to_terminal(text: String) -> String {
    match ratatui::crossterm::terminal::size() {
        Ok((columns, _)) if std::io::stdout().is_terminal() => {
            let columns = usize::from(columns).max(COLUMNS_MIN);
            text.lines().flat_map(|text| printed_line(text, columns)).map(|row| row + "\n").collect()
        }
        _ => text,
    }
}

/// Addresses, paths, flags and commands in backticks stay whole, so that they can be copied. The terminal itself
/// wraps a row that is too long.
fn printed_line(text: &str, columns: usize) -> Vec<String> {
    let parts = text.split('`').enumerate().map(|(index, part)| match index % 2 {
        0 => part.to_owned(),
        _ => part.replace(' ', NO_BREAK_SPACE),
    });
    let rows = split(&Vec::from_iter(parts).join("`"), columns, false);
    rows.iter().map(|row| row.replace(NO_BREAK_SPACE, " ")).collect()
}

/// Splits one line of the live view into rows of at most `columns` terminal columns. A longer word continues in
/// the next row, because the view would cut it.
pub(super) fn line(text: &str, columns: usize) -> Vec<String> {
    split(text, columns, true)
}

fn split(text: &str, columns: usize, break_words: bool) -> Vec<String> {
    let indent = text.len() - text.trim_start().len() + CONTINUATION_INDENT;
    let indent = " ".repeat(indent.min(columns / 2));
    let options = Options::new(columns)
        .subsequent_indent(&indent)
        .break_words(break_words)
        .word_splitter(WordSplitter::NoHyphenation);
    textwrap::wrap(text, options).into_iter().map(Cow::into_owned).collect()
}

#[cfg(test)]
mod tests {
    use super::{line, printed_line};

    #[test]
    fn long_lines_wrap_at_word_boundaries() {
        assert_eq!(line("short", 10), ["short"]);
        assert_eq!(line("", 10), [""]);
        assert_eq!(line("  one two three four", 14), ["  one two", "      three", "      four"]);
    }

    #[test]
    fn printed_flags_and_commands_stay_whole() {
        assert_eq!(printed_line("--password-file qr", 10), ["--password-file", "    qr"]);
        assert_eq!(
            printed_line("run `vedette config diff` now", 16),
            ["run", "    `vedette config diff`", "    now"]
        );
    }

    #[test]
    fn width_is_measured_in_terminal_columns() {
        assert_eq!(line("ääää ääää", 9), ["ääää ääää"]);
        assert_eq!(line("日本語 日本語", 10), ["日本語", "    日本語"]);
    }
}
