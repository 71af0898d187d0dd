//! Reads `differences.txt`, whose head describes the notation, and notes which of its rows were needed.

use super::samples::FOLDER;
use std::collections::BTreeSet;

pub(super) struct Difference<'a> {
    pub(super) state: &'a str,
    pub(super) form: &'a str,
    pub(super) commands: &'a [String],
    pub(super) direct: &'a str,
    pub(super) proxied: &'a str,
}

struct Row {
    line: usize,
    states: Vec<String>,
    forms: Vec<String>,
    commands: Vec<String>,
    direct: String,
    proxied: String,
    /// The states, forms and commands of this row that have matched a difference.
    used: BTreeSet<String>,
}

pub(super) struct Rows(Vec<Row>);

impl Rows {
    pub(super) fn read(deployment: &str) -> Rows {
        let text = std::fs::read_to_string(format!("{FOLDER}/differences.txt")).unwrap();
        let (mut rows, mut has_reason) = (Vec::new(), false);
        for (line, text) in (1..).zip(text.lines()) {
            if text.is_empty() || text.starts_with('#') {
                has_reason = !text.is_empty();
                continue;
            }
            assert!(has_reason, "line {line} of differences.txt needs a reason above it");
            let cells = Vec::from_iter(text.split(" | ").map(|cell| cell.trim().to_owned()));
            let [deployments, states, forms, commands, direct, proxied] = cells.try_into().unwrap();
            let [deployments, states, forms, commands] = [deployments, states, forms, commands]
                .map(|cell| Vec::from_iter(cell.split(' ').map(str::to_owned)));
            let is_known = |name: &String| ["sync", "async", "stock", "cluster"].contains(&name.as_str());
            assert!(deployments.iter().all(is_known), "line {line} of differences.txt");
            if deployments.iter().any(|name| name == deployment) {
                rows.push(Row { line, states, forms, commands, direct, proxied, used: BTreeSet::new() });
            }
        }
        Rows(rows)
    }

    pub(super) fn allow(&mut self, difference: &Difference<'_>) -> bool {
        self.0.iter_mut().any(|row| row.allow(difference))
    }

    pub(super) fn unused(&self) -> impl Iterator<Item = String> {
        self.0.iter().flat_map(|row| {
            let names = row.states.iter().chain(&row.forms).chain(&row.commands);
            let unused = names.filter(|name| !row.used.contains(*name));
            unused.map(|name| format!("line {} of differences.txt: `{name}` matches no difference", row.line))
        })
    }
}

impl Row {
    fn allow(&mut self, difference: &Difference<'_>) -> bool {
        let find = |names: &[String], is_match: &dyn Fn(&str) -> bool| {
            names.iter().find(|name| *name == "*" || is_match(name)).cloned()
        };
        let state = find(&self.states, &|name| name == difference.state);
        let form = find(&self.forms, &|name| name == difference.form);
        let command = find(&self.commands, &|name| difference.commands.iter().any(|it| it == name));
        let (Some(state), Some(form), Some(command)) = (state, form, command) else { return false };
        let matches = |pattern: &str, reply: &str| {
            pattern
                .split(" or ")
                .any(|it| vedette::base::stdx::glob::matches(it.as_bytes(), reply.as_bytes()))
        };
        let is_match = matches(&self.direct, difference.direct) && matches(&self.proxied, difference.proxied);
        if is_match {
            self.used.extend([state, form, command]);
        }
        is_match
    }
}
