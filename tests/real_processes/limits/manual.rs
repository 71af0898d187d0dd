//! Keeps docs/reference/limits.md in step with the constants in `src/`. Both are read as text, so private
//! constants count too.

use std::fs;
use std::path::{Path, PathBuf};

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

/// The value, file and constant of every row. A comment after the value names one or more constants.
fn documented() -> Vec<(String, String, String)> {
    let page = fs::read_to_string(root().join("docs/reference/limits.md")).unwrap();
    let mut rows = Vec::new();
    for line in page.lines().filter(|line| line.starts_with("| ") && line.contains("<!--")) {
        let cell = line.split('|').nth(2).unwrap().trim();
        let (value, references) = cell.strip_suffix(" -->").unwrap().split_once(" <!-- ").unwrap();
        for reference in references.split(", ") {
            let (file, name) = reference.split_once(' ').unwrap();
            rows.push((value.to_owned(), file.to_owned(), name.to_owned()));
        }
    }
    rows
}

/// The name and the expression of every constant that is defined on one line.
fn constants(source: &str) -> impl Iterator<Item = (&str, &str)> {
    source.lines().filter_map(|line| {
        let (name, rest) = line.split_once("const ")?.1.split_once(':')?;
        Some((name, rest.split_once(" = ")?.1.strip_suffix(';')?))
    })
}

/// Understands the forms that limits are written in, such as `(4 << 30) - (1 << 20)`.
fn evaluate(expression: &str) -> u64 {
    if let Some((left, right)) = expression.split_once(" - ") {
        evaluate(left) - evaluate(right)
    } else if let Some((left, right)) = expression.split_once(" << ") {
        evaluate(left) << evaluate(right)
    } else if let Some((left, right)) = expression.split_once(" * ") {
        evaluate(left) * evaluate(right)
    } else {
        let digits = expression.trim_start_matches("Duration::from_secs").replace(['(', ')', '_'], "");
        digits.parse().unwrap_or_else(|_| panic!("cannot evaluate '{expression}'"))
    }
}

#[test]
fn every_documented_limit_has_the_value_of_its_constant() {
    let rows = documented();
    assert!(rows.len() > 80, "only {} rows were found", rows.len());
    for (shown, file, name) in rows {
        let source =
            fs::read_to_string(root().join("src").join(&file)).unwrap_or_else(|_| panic!("no {file}"));
        let found = constants(&source).find(|(known, _)| *known == name);
        let (_, expression) = found.unwrap_or_else(|| panic!("{file} has no {name}; correct its row"));
        let (number, unit) = shown.split_once(' ').unwrap_or((&shown, ""));
        let second = if name.contains("_MS") { 1000 } else { 1 };
        let factor = match unit {
            "" | "bytes" => 1,
            "KiB" => 1 << 10,
            "MiB" => 1 << 20,
            "s" => second,
            "d" => 86_400 * second,
            other => panic!("unknown unit '{other}'"),
        };
        assert_eq!(evaluate(&number.replace(',', "")) * factor, evaluate(expression), "{name} in {file}");
    }
}

#[test]
fn every_limit_on_configuration_and_templates_is_documented() {
    // Four only shape messages, and one is the range of an integer type.
    let exempt = ["LISTED_MAX", "WORD_BYTES_MAX", "WARNINGS_PER_FILE_MAX", "EDITS_MAX", "COUNT_MAX"];
    let rows = documented();
    let mut waiting = ["base/config", "monitoring/alerts/template"].map(PathBuf::from).to_vec();
    let mut missing = Vec::new();
    while let Some(path) = waiting.pop() {
        let full = root().join("src").join(&path);
        if full.is_dir() {
            waiting.extend(fs::read_dir(full).unwrap().map(|entry| path.join(entry.unwrap().file_name())));
            continue;
        }
        for (name, _) in constants(&fs::read_to_string(full).unwrap()) {
            let listed = rows.iter().any(|(_, file, known)| Path::new(file) == path && known == name);
            if name.ends_with("_MAX") && !listed && !exempt.contains(&name) {
                missing.push(format!("{} {name}", path.display()));
            }
        }
    }
    assert!(missing.is_empty(), "add these to docs/reference/limits.md: {missing:?}");
}
