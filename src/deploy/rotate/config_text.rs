//! Reads and replaces one-line, top-level settings of a redis.conf, a YAML file or a unit's variables. All
//! other lines, including comments, stay as they are.

use crate::base::config::server::rewrite::quote_argument;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Syntax {
    RedisConf,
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

    /// The value on the last line that sets `key`, as it is written.
    pub(crate) fn words(&self, key: &str) -> Option<&str> {
        self.text.lines().rev().find_map(|line| self.value_on(line, key))
    }

    /// Sets or removes a redis.conf directive, without quoting its arguments.
    pub(crate) fn set_words(&mut self, key: &str, words: Option<&str>) {
        self.text =
            self.with_block(&[key], words.map(|words| format!("{key} {words}\n")).unwrap_or_default());
    }

    /// The value on the last line that sets `key`, without quotes.
    pub(crate) fn get(&self, key: &str) -> Option<&str> {
        let value = self.words(key)?;
        let quote = value.chars().next().filter(|first| matches!(first, '"' | '\''));
        match quote {
            Some(quote) => value.split(quote).nth(1),
            None => value.split(" #").next().map(str::trim_end),
        }
    }

    /// The text with `settings` in place of the first line that sets one of their keys, or at the end. The
    /// other lines with these keys are removed, and a key without a value is left out.
    pub(crate) fn with(&self, settings: &[(&str, Option<String>)]) -> String {
        let line_of = |(key, value): &(&str, Option<String>)| Some(self.line(key, value.as_deref()?));
        let keys = Vec::from_iter(settings.iter().map(|(key, _)| *key));
        self.with_block(&keys, settings.iter().filter_map(line_of).collect())
    }

    fn with_block(&self, keys: &[&str], block: String) -> String {
        let mut block = Some(block);
        let mut text = String::new();
        for line in self.text.lines() {
            if keys.iter().any(|key| self.value_on(line, key).is_some()) {
                text.extend(block.take());
            } else {
                text.extend([line, "\n"]);
            }
        }
        text.extend(block);
        text
    }

    fn value_on<'a>(&self, line: &'a str, key: &str) -> Option<&'a str> {
        let (name, value) = match self.syntax {
            Syntax::RedisConf => line.trim_start().split_once([' ', '\t'])?,
            Syntax::Yaml => line.split_once(':')?,
            Syntax::Environment => line.trim_start().split_once('=')?,
        };
        name.eq_ignore_ascii_case(key).then(|| value.trim())
    }

    fn line(&self, key: &str, value: &str) -> String {
        let is_plain = value.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"/._-".contains(&byte));
        match self.syntax {
            Syntax::RedisConf => format!("{key} {}\n", quote_argument(value)),
            Syntax::Yaml if is_plain => format!("{key}: {value}\n"),
            Syntax::Yaml => format!("{key}: {}\n", serde_json::Value::from(value)),
            Syntax::Environment if is_plain => format!("{key}={value}\n"),
            Syntax::Environment => format!("{key}={}\n", serde_json::Value::from(value)),
        }
    }
}
