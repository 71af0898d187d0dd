//! Reads Rust source files as text and finds the paths that they name. Relies on rustfmt's layout.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

pub struct File {
    /// Relative to the repository root.
    pub path: String,
    /// The module path below the crate root. Empty for `lib.rs` and `main.rs`.
    pub module: Vec<String>,
    pub text: String,
}

impl File {
    fn new(path: &str, text: String) -> File {
        let mut module: Vec<String> =
            path.trim_end_matches(".rs").split('/').skip(1).map(Into::into).collect();
        if path.ends_with("/mod.rs") || path == "src/lib.rs" || path == "src/main.rs" {
            module.pop();
        }
        File { path: path.into(), module, text }
    }

    pub fn is_tests(&self) -> bool {
        self.path.ends_with("tests.rs")
    }

    /// The `crate::` and `super::` paths outside test modules, resolved from the crate root, with their lines.
    /// After `use crate::data::store`, this includes the paths that start with `store::`.
    pub fn imports(&self) -> BTreeSet<(usize, Vec<String>)> {
        let code = without_comments(&without_tests(&self.text));
        let relative = paths(&code, "super").into_iter().map(|(line, path)| {
            let levels = path.iter().take_while(|name| *name == "super").count();
            (line, [&self.module[..self.module.len().saturating_sub(levels)], &path[levels..]].concat())
        });
        let mut found: BTreeSet<_> = absolute_paths(&code).chain(relative).collect();
        found.retain(|(_, path)| !path.is_empty());
        let mut through_modules = BTreeSet::new();
        for module in BTreeSet::from_iter(found.iter().map(|(_, path)| path)) {
            let name = &module[module.len() - 1];
            if name.starts_with(char::is_lowercase) {
                let uses = paths(&code, name).into_iter();
                through_modules.extend(uses.map(|(line, path)| (line, [&module[..], &path[1..]].concat())));
            }
        }
        // A group that spans several lines would otherwise be reported twice.
        through_modules.retain(|(_, path)| found.iter().all(|(_, known)| known != path));
        found.extend(through_modules);
        found
    }

    /// The imports, and the `crate::` paths in test modules.
    pub fn imports_with_tests(&self) -> BTreeSet<(usize, Vec<String>)> {
        let mut found = self.imports();
        found.extend(absolute_paths(&without_comments(&self.text)));
        found
    }

    /// Each name that this file imports from a child module, with its path from this file.
    pub fn reexports(&self) -> BTreeMap<String, Vec<String>> {
        let code = without_comments(&self.text);
        let paths = self.names_after(&["mod"]).into_iter().flat_map(|child| paths(&code, &child));
        let imported = |line: &usize| code.lines().nth(line - 1).is_some_and(|line| line.contains("use "));
        paths
            .filter(|(line, _)| imported(line))
            .map(|(_, path)| (path[path.len() - 1].clone(), path))
            .collect()
    }

    /// The identifiers that follow one of these keywords.
    fn names_after(&self, keywords: &[&str]) -> BTreeSet<String> {
        let code = without_comments(&self.text);
        let tokens: Vec<&str> = code.split(|c| !is_identifier(c)).filter(|token| !token.is_empty()).collect();
        tokens.windows(2).filter(|pair| keywords.contains(&pair[0])).map(|pair| pair[1].into()).collect()
    }
}

pub fn files(under: &str) -> Vec<File> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mut folders = vec![root.join(under)];
    let mut found = Vec::new();
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(&folder).unwrap_or_else(|e| panic!("{}: {e}", folder.display())) {
            let path = entry.unwrap().path();
            if path.is_dir() {
                folders.push(path);
            } else if path.extension().is_some_and(|extension| extension == "rs") {
                let text = fs::read_to_string(&path).unwrap();
                found.push(File::new(path.strip_prefix(root).unwrap().to_str().unwrap(), text));
            }
        }
    }
    assert!(!found.is_empty());
    found.sort_by(|a, b| a.path.cmp(&b.path));
    found
}

/// Whether a module or item is inside a folder such as `proxy/io`, or is that folder.
pub fn is_under(path: &[String], folder: &str) -> bool {
    folder.split('/').enumerate().all(|(index, name)| path.get(index).is_some_and(|own| own == name))
}

/// Blanks comment lines, which keeps the line numbers.
pub fn without_comments(text: &str) -> String {
    let lines = text.lines().map(|line| if line.trim_start().starts_with("//") { "" } else { line });
    lines.collect::<Vec<_>>().join("\n")
}

/// Blanks inline test modules, which keeps the line numbers.
pub fn without_tests(text: &str) -> String {
    let mut kept = Vec::new();
    // rustfmt indents the closing brace like the line that opened the module.
    let mut closing_line: Option<String> = None;
    let mut after_cfg_test = false;
    for line in text.lines() {
        let code = line.trim_start();
        if let Some(end) = &closing_line {
            if line == end {
                closing_line = None;
            }
            kept.push("");
        } else if after_cfg_test && code.ends_with('{') && code.split(' ').any(|token| token == "mod") {
            closing_line = Some(format!("{}}}", &line[..line.len() - code.len()]));
            kept.push("");
        } else {
            kept.push(line);
        }
        after_cfg_test = code == "#[cfg(test)]" || (after_cfg_test && code.starts_with("#["));
    }
    kept.join("\n")
}

/// Every path whose first segment is `root`, with its line. Groups in braces are expanded.
pub fn paths(code: &str, root: &str) -> Vec<(usize, Vec<String>)> {
    let mut found = Vec::new();
    for (at, _) in code.match_indices(&format!("{root}::")) {
        if code[..at].ends_with("::") || code[..at].ends_with(is_identifier) {
            continue;
        }
        let line = code[..at].matches('\n').count() + 1;
        expand(&code[at..], Vec::new(), &mut |path| found.push((line, path)));
    }
    found
}

fn absolute_paths(code: &str) -> impl Iterator<Item = (usize, Vec<String>)> {
    paths(code, "crate").into_iter().map(|(line, path)| (line, path[1..].to_vec()))
}

/// Reads one use tree from the start of `text`, and returns the text after it.
fn expand<'a>(text: &'a str, mut path: Vec<String>, emit: &mut dyn FnMut(Vec<String>)) -> &'a str {
    if let Some(mut rest) = text.strip_prefix('{') {
        while !rest.trim_start().starts_with('}') {
            rest = expand(rest.trim_start(), path.clone(), emit);
            // Skips `as name` and `*`.
            rest = rest.trim_start_matches(|c| c != ',' && c != '}').trim_start_matches(',');
            assert!(!rest.is_empty(), "unclosed braces after {path:?}");
        }
        return &rest.trim_start()[1..];
    }
    let rest = text.trim_start_matches(is_identifier);
    let name = &text[..text.len() - rest.len()];
    if name != "self" {
        path.push(name.into());
    }
    if let Some(rest) = rest.strip_prefix("::") {
        return expand(rest, path, emit);
    }
    emit(path);
    rest
}

fn is_identifier(c: char) -> bool {
    c.is_alphanumeric() || c == '_'
}

#[test]
fn every_form_of_import_is_resolved() {
    let text = "use crate::data;\nuse crate::{base::Address as A, io};\nlet x = crate::lock::start();\n\
                use crate::{\n    ops::{self, a},\n    proxy,\n};\n// use crate::cli;\n\
                use super::super::api::Info;\nlet y = data::store::new();\n";
    let file = File::new("src/sentinel/fleet/peer.rs", text.into());
    let found: Vec<String> = file.imports().iter().map(|(_, path)| path.join("::")).collect();
    let expected = "data base::Address io lock::start ops ops::a proxy sentinel::api::Info data::store::new";
    assert_eq!(found.join(" "), expected);
}

#[test]
fn reexport_is_traced_to_its_module() {
    let file = File::new("src/sentinel/mod.rs", "mod node;\npub use node::{Identity, Sentinel};\n".into());
    assert_eq!(file.reexports()["Sentinel"], ["node", "Sentinel"]);
}

#[test]
fn only_inline_test_modules_are_blanked() {
    let text = "one\n#[cfg(test)]\nmod tests;\ntwo\n#[cfg(test)]\n#[path = \"more.rs\"]\nmod more;\nthree\n\
                #[cfg(test)]\npub(super) mod inline {\n    fn not() {\n    }\n}\nfour\n";
    let left = without_tests(text);
    let found = |name: &str| left.lines().position(|line| line == name);
    assert_eq!(["one", "two", "three", "four"].map(found), [Some(0), Some(3), Some(7), Some(13)]);
    assert!(!left.contains("not"), "{left}");
}
