//! Applies the `VEDETTE_SERVER_*` variables, and records their values so that CONFIG REWRITE does not copy
//! them into a file.

use super::{ConfigError, DIRECTIVES, Directive, Reader, ServerConfig, directives};
use crate::base::config::environment::{self, Environment, PATH_PREFIX, SERVER_PREFIX, Setting, Step};
use crate::base::config::{Secret, conf_line, yaml};
use std::collections::BTreeMap;

const INCLUDE: &str = "include";
/// Directives that take several lines. Each list item is one line; for other lists it is an argument.
const REPEATED: [&str; 5] = ["client-output-buffer-limit", INCLUDE, "rename-command", "save", "user"];
/// Read by operator commands such as `vedette migrate`.
const CLIENT_PASSWORD: &str = "VEDETTE_SERVER_PASSWORD";

#[derive(Clone, Debug, Default, PartialEq)]
pub struct FromEnvironment {
    /// The value of each directive that a variable set or changed, as CONFIG GET returns it.
    values: BTreeMap<&'static str, Secret>,
    has_users: bool,
    warnings: Vec<String>,
}

impl FromEnvironment {
    pub(crate) fn has_users(&self) -> bool {
        self.has_users
    }

    /// The value that a variable gives this directive at each start.
    pub(crate) fn value_of(&self, name: &str) -> Option<&str> {
        self.values.get(name).map(Secret::expose)
    }

    pub(super) fn warnings(&self) -> &[String] {
        &self.warnings
    }
}

/// The arguments of one directive, and the variable that gave them.
struct Line<'a> {
    variable: &'a str,
    args: Vec<String>,
}

impl ServerConfig {
    /// `fresh_save`: the next `save` replaces the save points instead of adding to them.
    pub(super) fn apply_environment(
        &mut self,
        environment: &Environment,
        read: &Reader<'_>,
        fresh_save: &mut bool,
    ) -> Result<(), ConfigError> {
        let mut by_directive: BTreeMap<&'static str, Vec<Line<'_>>> = BTreeMap::new();
        for setting in environment.settings(SERVER_PREFIX, &mut self.environment.warnings) {
            match lines(&setting) {
                Some((name, Ok(lines))) => by_directive.entry(name).or_default().extend(lines),
                Some((_, Err(what))) => return Err(ConfigError { place: setting.variable.to_owned(), what }),
                None => self.environment.warnings.push(unknown_warning(&setting)),
            }
        }
        if by_directive.is_empty() {
            return Ok(());
        }
        // Included files come first, so that the other variables override them like any file.
        for line in by_directive.remove(INCLUDE).unwrap_or_default() {
            self.apply_included(&line, read, fresh_save)?;
        }
        let before = self.clone();
        for (name, lines) in &by_directive {
            if *name == "user" {
                self.users.clear();
                self.environment.has_users = true;
            }
            *fresh_save |= *name == "save";
            for line in merge(name, lines) {
                self.apply_words((name, &line.args), line.variable, read, 0, fresh_save)?;
            }
            // A `--save` flag replaces these save points.
            *fresh_save |= *name == "save";
        }
        self.keep_one_password_source(|_, name| by_directive.contains_key(name), true);
        self.record_changes(&before, |name| by_directive.contains_key(name));
        Ok(())
    }

    fn apply_included(
        &mut self,
        line: &Line<'_>,
        read: &Reader<'_>,
        fresh: &mut bool,
    ) -> Result<(), ConfigError> {
        let before = self.clone();
        self.apply_words((INCLUDE, &line.args), line.variable, read, 0, fresh)?;
        self.environment.has_users |= self.users != before.users;
        self.record_changes(&before, |_| false);
        Ok(())
    }

    fn record_changes(&mut self, before: &ServerConfig, is_named: impl Fn(&str) -> bool) {
        for row in DIRECTIVES {
            let value = (row.get)(self);
            if is_named(row.name) || value != (row.get)(before) {
                self.environment.values.insert(row.name, Secret::new(value));
            }
        }
    }

    /// Whether the directive still has the value that a variable gave it.
    pub(super) fn is_from_environment(&self, row: &Directive) -> bool {
        self.environment.values.get(row.name).is_some_and(|value| value.expose() == (row.get)(self))
    }

    /// Lets a flag override a password that a variable gave in the other form.
    pub(super) fn drop_overridden_passwords(&mut self) {
        let is_variable = |config: &ServerConfig, name: &str| {
            directives::find(name).is_some_and(|row| config.is_from_environment(row))
        };
        self.keep_one_password_source(is_variable, false);
    }

    /// If a password is given both inline and as a file, and exactly one form comes from a variable, drops the
    /// form with the lower precedence.
    fn keep_one_password_source(&mut self, is_variable: impl Fn(&Self, &str) -> bool, variable_wins: bool) {
        let [requirepass, masterauth] =
            [("requirepass", "requirepass-file"), ("masterauth", "masterauth-file")]
                .map(|(inline, file)| (is_variable(self, inline), is_variable(self, file)));
        for ((inline_is_variable, file_is_variable), inline, file) in [
            (requirepass, &mut self.requirepass, &mut self.requirepass_file),
            (masterauth, &mut self.masterauth, &mut self.masterauth_file),
        ] {
            if inline.is_none() || file.is_none() || inline_is_variable == file_is_variable {
                continue;
            }
            if inline_is_variable == variable_wins {
                *file = None;
            } else {
                *inline = None;
            }
        }
    }
}

/// Joins the items of a list that takes one line, such as `bind`.
fn merge<'a>(name: &str, lines: &[Line<'a>]) -> Vec<Line<'a>> {
    let mut merged: Vec<Line<'a>> = Vec::new();
    for line in lines {
        match merged.last_mut().filter(|_| !REPEATED.contains(&name)) {
            Some(last) => last.args.extend_from_slice(&line.args),
            None => merged.push(Line { variable: line.variable, args: line.args.clone() }),
        }
    }
    merged
}

/// The directive that a variable sets, and its lines. `None` if there is no such directive.
fn lines<'a>(setting: &Setting<'a>) -> Option<(&'static str, Result<Vec<Line<'a>>, String>)> {
    let Setting { variable, value, .. } = *setting;
    let ([Step::Key(name)] | [Step::Key(name), Step::Position(_)]) = setting.path.as_slice() else {
        return None;
    };
    let one = |value: String| Ok(vec![Line { variable, args: vec![value] }]);
    if name == INCLUDE {
        return Some((INCLUDE, one(value.to_owned())));
    }
    let is_item = setting.path.len() > 1;
    match directives::find(name) {
        Some(row) if row.is_list() && !value.is_empty() => Some((row.name, list_lines(row.name, setting))),
        _ if is_item => None,
        Some(row) => Some((row.name, one(value.to_owned()))),
        None => {
            let path = if value.is_empty() { String::new() } else { format!("{PATH_PREFIX}{variable}") };
            directives::find(&format!("{name}-file")).map(|row| (row.name, one(path)))
        }
    }
}

fn list_lines<'a>(name: &str, setting: &Setting<'a>) -> Result<Vec<Line<'a>>, String> {
    let items = match yaml::is_flow_list(setting.value) {
        true => yaml::read_texts(setting.value)?,
        false => setting.value.lines().filter(|line| !line.trim().is_empty()).map(str::to_owned).collect(),
    };
    let line = |item: &String| {
        let words = conf_line::split(&format!("{name} {item}")).ok_or("a quote is not closed")?;
        Ok(Line { variable: setting.variable, args: words.into_iter().skip(1).collect() })
    };
    items.iter().map(line).collect()
}

fn unknown_warning(setting: &Setting<'_>) -> String {
    if setting.variable == CLIENT_PASSWORD {
        return format!(
            "{CLIENT_PASSWORD} is used by operator commands and does not protect this server; \
             {SERVER_PREFIX}REQUIREPASS does"
        );
    }
    let nearest = match setting.path.first() {
        Some(Step::Key(name)) => environment::nearest(name, DIRECTIVES.iter().map(|row| row.name)),
        _ => None,
    };
    let suggestion = nearest.map(|name| environment::variable_name(SERVER_PREFIX, name));
    environment::unknown_warning(setting.variable, suggestion)
}
