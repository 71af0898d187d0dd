//! Loads the server configuration from a `redis.conf` with its includes, standard input, variables and
//! command-line flags.
//!
//! Later settings override earlier ones, except that `save` lines accumulate. An unknown directive or a
//! missing value is rejected with its location. The caller supplies the function that reads files.

use super::{ServerConfig, directives, flags};
use crate::base::config::conf_line::{self, INCLUDE_DEPTH_MAX};
use crate::base::config::environment::Environment;
use crate::base::config::{includes, spelling};
use std::path::{Path, PathBuf};

/// A server configuration error and its location.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{place}: {what}")]
pub struct ConfigError {
    /// `redis.conf line 12` or `--port`.
    pub place: String,
    pub what: String,
}

impl ConfigError {
    /// Whether the configuration is that of a sentinel.
    pub(crate) fn is_about_sentinel(&self) -> bool {
        self.what == FOR_SENTINEL
    }

    /// Whether a part of the configuration could not be read.
    pub(crate) fn is_about_include(&self) -> bool {
        self.what.starts_with("'include'")
    }
}

/// The name and contents of a configuration file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigFile {
    /// The name used in error messages.
    pub name: String,
    /// Bytes that are not UTF-8 appear as private-use characters.
    pub text: String,
}

impl ConfigFile {
    pub fn new(path: &Path, text: String) -> Self {
        ConfigFile { name: path.display().to_string(), text }
    }
}

/// Reads the file at a path or, if the path has wildcards, all matching files in order.
pub type Reader<'a> = dyn Fn(&Path) -> std::io::Result<Vec<ConfigFile>> + 'a;

/// The file name that stands for standard input.
pub(crate) const STANDARD_INPUT: &str = "-";
const REMEDY: &str = "run `CONFIG GET *` on a running server to list the supported directives";
const FOR_SENTINEL: &str = "this configures a sentinel; run it with `vedette sentinel FILE`";
/// A missing value is typically caused by an unset shell variable.
const NO_VALUE: &str = "wrong number of arguments: there is no value; use \"\" for an empty value";
/// List directives that may appear without a value, as in Redis.
pub(super) const VALUE_OPTIONAL: [&str; 2] = ["save", "latency-tracking-info-percentiles"];

impl ServerConfig {
    #[cfg(test)]
    pub(crate) fn from_arguments(
        arguments: &[String],
        read: impl Fn(&Path) -> std::io::Result<Vec<ConfigFile>>,
    ) -> Result<Self, ConfigError> {
        Self::from_sources(arguments, &Environment::default(), read)
    }

    /// Parses the arguments of `vedette server`: `[file] [-] [--directive value ...]...`. Later sources override earlier
    /// ones: the file, standard input, the `VEDETTE_SERVER_*` variables, the flags. `read` does all I/O.
    pub fn from_sources(
        arguments: &[String],
        environment: &Environment,
        read: impl Fn(&Path) -> std::io::Result<Vec<ConfigFile>>,
    ) -> Result<Self, ConfigError> {
        let mut config = ServerConfig::default();
        let read = includes::bounded(&read);
        let mut rest = arguments;
        let mut sources: Vec<&str> = Vec::new();
        let is_file = |word: &str| !word.starts_with("--") && word != STANDARD_INPUT;
        if let Some((file, more)) = rest.split_first().filter(|(first, _)| is_file(first)) {
            rest = more;
            sources.push(file);
            config.file = Some(PathBuf::from(file));
        }
        // As in Redis, `-` may come first or last.
        let without_input = match rest {
            [first, more @ ..] if first == STANDARD_INPUT => Some(more),
            [more @ .., last] if last == STANDARD_INPUT => Some(more),
            _ => None,
        };
        if let Some(more) = without_input {
            rest = more;
            sources.push(STANDARD_INPUT);
        }
        // Across all sources, the first `save` replaces the default save points and later ones add to it.
        let mut fresh = true;
        for file in sources {
            let fail = |reason: String| ConfigError {
                place: file.to_owned(),
                what: format!("cannot be read ({reason}); the first argument is a configuration file"),
            };
            let files = read(Path::new(file)).map_err(|error| fail(error.to_string()))?;
            if files.is_empty() {
                return Err(fail("no file matches".to_owned()));
            }
            for ConfigFile { name, text } in files {
                config.apply_file(&text, &name, &read, 0, &mut fresh)?;
            }
        }
        config.apply_environment(environment, &read, &mut fresh)?;
        while let Some((first, more)) = rest.split_first() {
            let (flag, more) = flags::split_first(first, more)?;
            config.apply_words(
                (&flag.name, &flag.values),
                &format!("--{}", flag.name),
                &read,
                0,
                &mut fresh,
            )?;
            rest = more;
        }
        config.drop_overridden_passwords();
        config.apply_initial_master()?;
        config.check_passwords()?;
        config.check_writable_replica()?;
        config
            .check_cluster_mode()
            .map_err(|(name, what)| ConfigError { place: name.into(), what: what.into() })?;
        Ok(config)
    }

    /// `replica-read-only no` changes nothing on a master, but a configured replica would refuse the writes
    /// that its clients expect to make.
    fn check_writable_replica(&self) -> Result<(), ConfigError> {
        if !self.stock.wants_writable_replica || self.replicaof.is_none() {
            return Ok(());
        }
        Err(ConfigError {
            place: "replica-read-only".into(),
            what: "writable replicas are not supported; remove this directive and write to the master".into(),
        })
    }

    /// Rejects a password that is given both inline and as a file, because that is ambiguous.
    fn check_passwords(&self) -> Result<(), ConfigError> {
        let both = [
            ("requirepass", self.requirepass_file.is_some() && self.requirepass.is_some()),
            ("masterauth", self.masterauth_file.is_some() && self.masterauth.is_some()),
        ];
        match both.into_iter().find(|(_, both)| *both) {
            None => Ok(()),
            Some((key, _)) => Err(ConfigError {
                place: format!("{key}-file"),
                what: format!("the password is also given with '{key}'; keep it in one place"),
            }),
        }
    }

    /// Applies the lines of a `redis.conf`. Later lines win, and `save` lines accumulate.
    pub fn apply_text(&mut self, text: &str, name: &str) -> Result<(), ConfigError> {
        let none = |_: &Path| Err(std::io::Error::other("`include` is not supported in this context"));
        self.apply_file(text, name, &none, 0, &mut true)
    }

    /// The place at which a start from this file would fail. The error's text is left out, because it may quote a password.
    pub(crate) fn invalid_place(text: &str, name: &str, read: &Reader<'_>) -> Option<String> {
        ServerConfig::default().apply_file(text, name, read, 0, &mut true).err().map(|error| error.place)
    }

    /// Like `apply_text`, but follows `include` directives using `read`.
    pub(super) fn apply_file(
        &mut self,
        text: &str,
        name: &str,
        read: &Reader<'_>,
        depth: usize,
        fresh: &mut bool,
    ) -> Result<(), ConfigError> {
        conf_line::check_line_ends(text)
            .map_err(|what| ConfigError { place: name.to_owned(), what: what.to_owned() })?;
        for (index, line) in text.lines().enumerate() {
            self.apply_line(line, (name, index + 1), read, depth, fresh)?;
        }
        Ok(())
    }

    pub(super) fn apply_line(
        &mut self,
        line: &str,
        (name, number): (&str, usize),
        read: &Reader<'_>,
        depth: usize,
        fresh: &mut bool,
    ) -> Result<(), ConfigError> {
        let place = format!("{name} line {number}");
        let Some(words) = conf_line::split(line) else {
            return Err(ConfigError { place, what: "a quote is not closed".to_owned() });
        };
        let Some((directive, values)) = words.split_first() else { return Ok(()) };
        self.apply_words((directive, values), &place, read, depth, fresh)
    }

    pub(super) fn apply_words(
        &mut self,
        (directive, values): (&str, &[String]),
        place: &str,
        read: &Reader<'_>,
        depth: usize,
        fresh: &mut bool,
    ) -> Result<(), ConfigError> {
        let fail = |what: String| ConfigError { place: place.to_owned(), what };
        if !directive.eq_ignore_ascii_case("include") {
            return self.apply(directive, values, fresh).map_err(fail);
        }
        if depth >= INCLUDE_DEPTH_MAX {
            return Err(fail(conf_line::includes_too_deep()));
        }
        if values.is_empty() {
            return Err(fail(format!("'include': {NO_VALUE}")));
        }
        for path in values {
            let files = includes::read(read, &self.dir, Path::new(path))
                .map_err(|error| fail(format!("'include': {path} cannot be read ({error})")))?;
            for ConfigFile { name, text } in files {
                self.apply_file(&text, &name, read, depth + 1, fresh)?;
            }
        }
        Ok(())
    }

    /// `fresh_save`: the next `save` replaces the default points instead of adding to them.
    fn apply(&mut self, name: &str, args: &[String], fresh_save: &mut bool) -> Result<(), String> {
        if name.eq_ignore_ascii_case("sentinel") {
            return Err(FOR_SENTINEL.into());
        }
        let directive = directives::find(name).ok_or_else(|| {
            let hint = spelling::directive_hint(name);
            format!("unknown directive '{}'; {}", name.escape_debug(), hint.as_deref().unwrap_or(REMEDY))
        })?;
        if args.is_empty() && !VALUE_OPTIONAL.contains(&directive.name) {
            return Err(format!("'{name}': {NO_VALUE}"));
        }
        // As in Redis, a list may be given as one quoted argument.
        let split;
        let args = match args {
            [list] if directive.is_list() && !list.trim().is_empty() => {
                split = directives::split_value(name, list);
                &split
            }
            args => args,
        };
        // CONFIG SET refuses these values, but many files have them where they do not matter.
        match (directive.name, args) {
            ("replica-read-only", _) => {
                let is_read_only = super::values::yes_no(args).map_err(|what| format!("'{name}': {what}"))?;
                self.stock.wants_writable_replica = !is_read_only;
                return Ok(());
            }
            ("replicaof", _) => self.role.has_replicaof = true,
            ("tls-key-file-pass" | "tls-client-key-file-pass", [passphrase]) => {
                self.stock.has_key_passphrase |= !passphrase.is_empty();
                return Ok(());
            }
            _ => {}
        }
        if directive.name == "save" && !std::mem::take(fresh_save) && !args.concat().is_empty() {
            let mut points = std::mem::take(&mut self.save);
            (directive.set)(self, args)?;
            points.append(&mut self.save);
            self.save = points;
            return Ok(());
        }
        directive.apply(self, args).map_err(|what| format!("'{name}': {what}"))
    }
}
