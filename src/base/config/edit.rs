//! Reads and replaces top-level settings of a redis.conf, a YAML file or a unit's variables. All other lines,
//! including comments, are kept.
//!
//! Values are read by the parser of the program that uses the file. An edit fails unless that parser finds the new
//! values in the result.

use super::server::rewrite::{directive_name, format_directive};
use super::server::{ConfigFile, Reader, ServerConfig, directives};
use super::unit_file::environment_file;
use super::yaml::top_level;
use std::cell::RefCell;
use std::path::Path;
use std::rc::Rc;

/// A key with its value. `None` removes the key.
pub(crate) type Setting<'a> = (&'a str, Option<String>);

#[derive(Clone)]
pub(crate) enum Syntax {
    /// With the function that reads included files. Values have the form of CONFIG GET.
    RedisConf(Rc<Reader<'static>>),
    Yaml,
    /// systemd's `EnvironmentFile`.
    Environment,
}

pub(crate) struct ConfigText {
    syntax: Syntax,
    text: String,
}

impl ConfigText {
    pub(crate) fn new(syntax: Syntax, text: String) -> Self {
        ConfigText { syntax, text }
    }

    pub(crate) fn text(&self) -> &str {
        &self.text
    }

    /// The value that applies, if the file or an included one sets `key`.
    pub(crate) fn get(&self, key: &str) -> Option<String> {
        match &self.syntax {
            Syntax::RedisConf(read) => {
                let (row, included) = (directives::find(key)?, self.included_files());
                let texts = included.iter().map(|file| file.text.as_str()).chain([self.text()]);
                let is_set = texts.flat_map(str::lines).any(|line| directive_name(line) == Some(row.name));
                is_set.then(|| (row.get)(&ServerConfig::said_by(&self.text, &**read)))
            }
            Syntax::Yaml => top_level::scalar(&self.text, key),
            Syntax::Environment => environment_file(&self.text)
                .into_iter()
                .rfind(|(name, _)| name == key)
                .map(|(_, value)| value),
        }
    }

    pub(crate) fn is_on(&self, key: &str) -> bool {
        self.get(key).is_some_and(|value| matches!(value.to_ascii_lowercase().as_str(), "yes" | "true"))
    }

    /// The files that a redis.conf includes, directly or not.
    pub(crate) fn included_files(&self) -> Vec<ConfigFile> {
        let Syntax::RedisConf(read) = &self.syntax else { return Vec::new() };
        let found = RefCell::new(Vec::new());
        let record = |path: &Path| read(path).inspect(|files| found.borrow_mut().extend_from_slice(files));
        ServerConfig::said_by(&self.text, &record);
        found.into_inner()
    }

    /// The file with `settings` in place of the first line that sets one of their keys, or at the end. The other
    /// lines with these keys are removed.
    pub(crate) fn with(&self, settings: &[Setting<'_>]) -> Result<ConfigText, String> {
        let keys = Vec::from_iter(settings.iter().map(|(key, _)| *key));
        let (mut block, replaced) = (Some(self.format(settings)), self.lines_of(&keys));
        let mut text = String::new();
        for (index, line) in self.text.lines().enumerate() {
            match replaced.contains(&index) {
                true => text.extend(block.take()),
                false => text.extend([line, "\n"]),
            }
        }
        text.extend(block);
        let mut new = ConfigText::new(self.syntax.clone(), text);
        match self.syntax {
            Syntax::RedisConf(_) => new.override_includes(settings),
            Syntax::Yaml if !top_level::is_rest_equal(&self.text, &new.text, &keys) => {
                return Err("it is not valid YAML with one top-level key on each line".to_owned());
            }
            Syntax::Yaml | Syntax::Environment => {}
        }
        match settings.iter().find(|setting| !new.has(setting)) {
            Some((key, _)) => Err(format!("the new value of {key} would not apply")),
            None => Ok(new),
        }
    }

    /// The last line of a directive applies, so an included file may have overridden a setting.
    fn override_includes(&mut self, settings: &[Setting<'_>]) {
        for setting @ (key, value) in settings {
            if !self.has(setting) {
                let default = || Some((directives::find(key)?.get)(&ServerConfig::default()));
                let line = self.format(&[(*key, value.clone().or_else(default))]);
                self.text.push_str(&line);
            }
        }
    }

    fn has(&self, (key, value): &Setting<'_>) -> bool {
        let Syntax::RedisConf(read) = &self.syntax else { return self.get(key) == *value };
        let Some(row) = directives::find(key) else { return false };
        let mut wanted = ServerConfig::default();
        value.iter().all(|value| row.apply(&mut wanted, &directives::split_value(key, value)).is_ok())
            && (row.get)(&wanted) == (row.get)(&ServerConfig::said_by(&self.text, &**read))
    }

    /// The indexes of the lines that set one of `keys`.
    fn lines_of(&self, keys: &[&str]) -> Vec<usize> {
        let matching = |is_match: &dyn Fn(&str) -> bool| {
            self.text.lines().enumerate().filter(|(_, line)| is_match(line)).map(|(index, _)| index).collect()
        };
        match self.syntax {
            Syntax::RedisConf(_) => {
                matching(&|line| directive_name(line).is_some_and(|name| keys.contains(&name)))
            }
            Syntax::Yaml => keys.iter().flat_map(|key| top_level::lines(&self.text, key)).collect(),
            Syntax::Environment => {
                matching(&|line| environment_file(line).iter().any(|(name, _)| keys.contains(&name.as_str())))
            }
        }
    }

    fn format(&self, settings: &[Setting<'_>]) -> String {
        let mut text = String::new();
        for (key, value) in settings {
            let Some(value) = value else { continue };
            let is_plain = value.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"/._-".contains(&byte));
            let quoted =
                if is_plain { value.clone() } else { serde_json::Value::from(value.as_str()).to_string() };
            let lines = match self.syntax {
                Syntax::RedisConf(_) => {
                    directives::find(key).map(|row| format_directive(row, value)).unwrap_or_default()
                }
                Syntax::Yaml => vec![format!("{key}: {quoted}")],
                Syntax::Environment => vec![format!("{key}={quoted}")],
            };
            text.extend(lines.iter().flat_map(|line| [line.as_str(), "\n"]));
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn redis_conf(text: &str, included: &'static str) -> ConfigText {
        let read = move |path: &Path| Ok(vec![ConfigFile::new(path, included.to_owned())]);
        ConfigText::new(Syntax::RedisConf(Rc::new(read)), text.to_owned())
    }

    fn set<'a>(key: &'a str, value: &str) -> Setting<'a> {
        (key, Some(value.to_owned()))
    }

    #[test]
    fn directives_are_read_as_the_server_reads_them() {
        let config =
            redis_conf("PORT 1\n\"slave-announce-ip\" 'a'\ntls-cert-file \"/\\x41\"\ninclude x\n", "port 2");
        let values = ["port", "replica-announce-ip", "tls-cert-file", "tls-port"].map(|key| config.get(key));
        assert_eq!(values.each_ref().map(Option::as_deref), [Some("2"), Some("a"), Some("/A"), None]);
    }

    #[test]
    fn an_edit_wins_over_an_included_file() {
        let config = redis_conf("# mine\nport 1\ninclude x\n", "port 2\ntls-allow-plaintext yes");
        let new =
            config.with(&[set("port", "0"), set("tls-port", "2"), ("tls-allow-plaintext", None)]).unwrap();
        assert_eq!(new.text(), "# mine\nport 0\ntls-port 2\ninclude x\nport 0\ntls-allow-plaintext no\n");
        assert!(config.with(&[set("port", "many")]).is_err());
    }

    #[test]
    fn yaml_keys_may_be_quoted_and_their_values_continued() {
        let text = "id: 1\n\"port\":\n  26379 # mine\n\n# TLS\ntls-peers: true\nmasters:\n  - port: 1\n";
        let config = ConfigText::new(Syntax::Yaml, text.to_owned());
        assert_eq!(config.get("port").as_deref(), Some("26379"));
        assert!(config.is_on("tls-peers"));
        let new = config.with(&[set("port", "0"), set("dir", "a b"), ("tls-peers", None)]).unwrap();
        assert_eq!(new.text(), "id: 1\nport: 0\ndir: \"a b\"\n\n# TLS\nmasters:\n  - port: 1\n");
    }

    #[test]
    fn a_yaml_edit_that_would_change_other_keys_fails() {
        for text in ["{id: 1, port: 2}\n", "port: &port 2\nannounce-port: *port\n", "port: [\n"] {
            assert!(
                ConfigText::new(Syntax::Yaml, text.to_owned()).with(&[set("port", "0")]).is_err(),
                "{text}"
            );
        }
    }

    #[test]
    fn the_last_assignment_of_a_variable_applies() {
        let config = ConfigText::new(Syntax::Environment, "A=1\n#A=2\nB=3\nA = '4 5'\n".to_owned());
        assert_eq!(config.get("A").as_deref(), Some("4 5"));
        assert_eq!(config.with(&[set("A", "[::]:1")]).unwrap().text(), "A=\"[::]:1\"\n#A=2\nB=3\n");
    }
}
