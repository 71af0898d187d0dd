//! The list of problems, from the catalogue of their kinds.
//!
//! The program has no general description of a kind, because each problem gives its own evidence. The column `Meaning`
//! is therefore written in the page, and so is the remedy of a condition. A kind that lacks them fails the test.

use super::{Page, code, sentence, table};
use crate::base::model::problems::catalogue::{CONDITIONS, KINDS};

/// The cells that follow the name in the page's row for this kind.
fn written_cells<'a>(page: &'a Page, kind: &str) -> Vec<&'a str> {
    let start = format!("| {} | ", code(kind));
    let row = page.text.lines().find_map(|line| line.strip_prefix(&start)?.strip_suffix(" |"));
    let row = row.unwrap_or_else(|| panic!("add the row '{start}MEANING |' to {}", page.path.display()));
    row.split(" | ").collect()
}

#[test]
fn problems_page_is_current() {
    let page = Page::read("docs/reference/problems.md");
    page.check(|block| match block {
        "kinds" => {
            let mut kinds = KINDS.to_vec();
            kinds.sort_by_key(|kind| kind.name);
            let rows = kinds.iter().map(|kind| {
                let meaning = written_cells(&page, kind.name)[0].to_owned();
                let remedy = sentence(&kind.remedy.replace("{}", "NAME"));
                [code(kind.name), meaning, kind.severity.name().to_owned(), remedy]
            });
            table(["Kind", "Meaning", "Usual severity", "Usual remedy"], rows)
        }
        "conditions" => {
            let mut names = CONDITIONS.to_vec();
            names.sort_unstable();
            let rows = names.iter().map(|name| match written_cells(&page, name)[..] {
                [meaning, remedy] => [code(name), meaning.to_owned(), remedy.to_owned()],
                _ => panic!("the row of {name} needs a meaning and a remedy"),
            });
            table(["Kind", "Meaning", "Usual remedy"], rows)
        }
        other => panic!("unknown block '{other}'"),
    });
}
