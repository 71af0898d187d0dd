//! Tests that generate the tables of `docs/reference` from the program's own definitions.
//!
//! A generated block lies between `<!-- generated: ARGUMENTS -->` and `<!-- end -->`. The rest of a page is written by
//! hand. `VEDETTE_BLESS=1 cargo test --lib reference_pages` rewrites the blocks.

mod commands;
mod events;
mod metrics;
mod problems;
mod status;

use std::fs;
use std::path::{Path, PathBuf};

const BLOCK_START: &str = "<!-- generated: ";
const BLOCK_END: &str = "<!-- end -->";

struct Page {
    path: PathBuf,
    text: String,
}

impl Page {
    fn read(relative_path: &str) -> Page {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(relative_path);
        let text = fs::read_to_string(&path).unwrap_or_else(|error| panic!("{relative_path}: {error}"));
        Page { path, text }
    }

    /// The arguments of each block.
    fn blocks(&self) -> impl Iterator<Item = &str> {
        self.text.lines().filter_map(block_arguments)
    }

    /// Fails unless each block contains what `generate` returns for its arguments.
    #[track_caller]
    fn check(&self, generate: impl FnMut(&str) -> String) {
        assert!(self.blocks().next().is_some(), "{} has no generated block", self.path.display());
        let expected = fill_blocks(&self.text, generate);
        if std::env::var_os("VEDETTE_BLESS").is_some() {
            fs::write(&self.path, expected).unwrap();
        } else if expected != self.text {
            let first_difference = self.text.lines().zip(expected.lines()).find(|(old, new)| old != new);
            let (found, generated) = first_difference.unwrap_or_default();
            panic!(
                "{} is out of date; run `VEDETTE_BLESS=1 cargo test --lib reference_pages`\n-{found}\n+{generated}",
                self.path.display()
            );
        }
    }
}

fn block_arguments(line: &str) -> Option<&str> {
    line.strip_prefix(BLOCK_START)?.strip_suffix(" -->")
}

fn fill_blocks(text: &str, mut generate: impl FnMut(&str) -> String) -> String {
    let mut filled = String::new();
    let mut lines = text.lines();
    while let Some(line) = lines.next() {
        filled += &format!("{line}\n");
        if let Some(arguments) = block_arguments(line) {
            assert!(lines.any(|line| line == BLOCK_END), "{line} has no {BLOCK_END}");
            filled += &format!("\n{}\n\n{BLOCK_END}\n", generate(arguments).trim());
        }
    }
    filled
}

/// A Markdown table. The cells are Markdown, in which `|` is not yet escaped.
fn table<const N: usize>(header: [&str; N], rows: impl IntoIterator<Item = [String; N]>) -> String {
    let line =
        |cells: [String; N]| format!("| {} |\n", cells.map(|cell| cell.replace('|', "\\|")).join(" | "));
    let body: String = rows.into_iter().map(line).collect();
    format!("{}{}|\n{body}", line(header.map(str::to_owned)), "|---".repeat(N))
}

fn code(text: &str) -> String {
    format!("`{text}`")
}

fn code_list(items: impl IntoIterator<Item = impl AsRef<str>>) -> String {
    Vec::from_iter(items.into_iter().map(|item| code(item.as_ref()))).join(", ")
}

/// Turns one of the program's texts into Markdown on one line, with a capital letter and a full stop.
fn sentence(text: &str) -> String {
    let mut markdown = String::new();
    let mut in_code = false;
    for character in Vec::from_iter(text.split_whitespace()).join(" ").chars() {
        in_code ^= character == '`';
        if !in_code && matches!(character, '*' | '<') {
            markdown.push('\\');
        }
        markdown.push(if markdown.is_empty() { character.to_ascii_uppercase() } else { character });
    }
    if !markdown.is_empty() && !markdown.ends_with('.') {
        markdown.push('.');
    }
    markdown
}

#[test]
fn only_the_text_inside_blocks_is_replaced() {
    let page = "before\n<!-- generated: a b -->\nold\n<!-- end -->\nafter\n";
    let filled = fill_blocks(page, |arguments| table(["Name"], [[sentence(&format!("{arguments}|* `*`"))]]));
    let table = "| Name |\n|---|\n| A b\\|\\* `*`. |";
    assert_eq!(filled, format!("before\n<!-- generated: a b -->\n\n{table}\n\n<!-- end -->\nafter\n"));
}
