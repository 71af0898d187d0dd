//! Wraps long lines at word boundaries to the terminal's width and indents the continuations. Output that
//! does not go to a terminal is left unwrapped, so that it can be searched.

use std::io::IsTerminal;

/// Extra indent of continuation lines.
const CONTINUATION_INDENT: usize = 4;
/// Narrower output would be unreadable.
const COLUMNS_MIN: usize = 40;

pub(super) fn fitted(text: String) -> String {
    let is_seen = std::io::stdout().is_terminal();
    match ratatui::crossterm::terminal::size() {
        Ok((columns, _)) if is_seen => wrapped(&text, usize::from(columns).max(COLUMNS_MIN)),
        _ => text,
    }
}

fn wrapped(text: &str, columns: usize) -> String {
    let mut out = String::with_capacity(text.len());
    for line in text.lines() {
        let inner = line.len() - line.trim_start().len() + CONTINUATION_INDENT;
        let (mut rest, mut room, mut indent) = (line, columns, 0);
        while rest.chars().count() > room {
            let end = rest.char_indices().nth(room).map_or(rest.len(), |(at, _)| at);
            // A word that is wider than the terminal stays whole.
            let begun = rest.len() - rest.trim_start().len();
            let fits = rest[end..].starts_with(' ').then_some(end);
            let cut = fits.or_else(|| rest[..end].rfind(' ')).filter(|&at| at > begun);
            let Some(cut) = cut.or_else(|| rest[end..].find(' ').map(|at| end + at)) else { break };
            out.extend(std::iter::repeat_n(' ', indent));
            out.push_str(rest[..cut].trim_end());
            out.push('\n');
            rest = rest[cut..].trim_start();
            (room, indent) = (columns - inner.min(columns / 2), inner.min(columns / 2));
        }
        out.extend(std::iter::repeat_n(' ', indent));
        out.push_str(rest);
        out.push('\n');
    }
    out
}

#[cfg(test)]
mod tests {
    use super::wrapped;

    #[test]
    fn long_lines_wrap_at_word_boundaries() {
        assert_eq!(wrapped("short\n", 10), "short\n");
        assert_eq!(wrapped("  one two three four\nfive\n", 14), "  one two\n      three\n      four\nfive\n");
        assert_eq!(wrapped("abcdefghijklmnop qr\n", 10), "abcdefghijklmnop\n    qr\n");
        assert_eq!(wrapped("ääää ääää\n", 9), "ääää ääää\n");
    }
}
