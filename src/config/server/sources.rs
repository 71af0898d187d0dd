//! Loads the server configuration from a `redis.conf` with its includes, standard input, and command-line
//! flags.
//!
//! Later settings override earlier ones, except that `save` lines accumulate. An unknown directive or a
//! missing value is rejected with its location. The caller supplies the function that reads files.

use super::{ServerConfig, directives};
use crate::config::limits;
use crate::stdx::split_args::split_words;
use std::cell::Cell;
use std::path::{Path, PathBuf};

/// A server configuration error and its location.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{place}: {what}")]
pub struct ConfigError {
    /// `redis.conf line 12` or `--port`.
    pub place: String,
    pub what: String,
}

/// The name and contents of a configuration file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigFile {
    /// The name used in error messages.
    pub name: String,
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
pub const STANDARD_INPUT: &str = "-";
const INCLUDE_DEPTH_MAX: usize = 16;
const REMEDY: &str = "; run `CONFIG GET *` on a running server to list the supported directives";
/// A missing value is typically caused by an unset shell variable.
const NO_VALUE: &str = "wrong number of arguments: there is no value; use \"\" for an empty value";
/// List directives that may appear without a value, as in Redis.
pub(super) const VALUE_OPTIONAL: [&str; 2] = ["save", "latency-tracking-info-percentiles"];

impl ServerConfig {
    /// Parses the arguments of `vedette server`: `[file] [-] [--directive value ...]...`. Standard input
    /// overrides the file, and flags override both. `read` does all I/O.
    pub fn from_arguments(
        arguments: &[String],
        read: impl Fn(&Path) -> std::io::Result<Vec<ConfigFile>>,
    ) -> Result<Self, ConfigError> {
        let mut config = ServerConfig::default();
        // The depth limit alone does not bound files that each include the next one many times.
        let (files_read, bytes_read) = (Cell::new(0), Cell::new(0));
        let read = |path: &Path| {
            let files = read(path)?;
            files_read.set(files_read.get() + files.len().max(1));
            bytes_read.set(bytes_read.get() + files.iter().map(|file| file.text.len()).sum::<usize>());
            let exceeded = limits::SERVER_FILES.exceeded_by(files_read.get());
            match exceeded.or_else(|| limits::SERVER_FILES_BYTES.exceeded_by(bytes_read.get())) {
                Some(message) => Err(std::io::Error::other(message)),
                None => Ok(files),
            }
        };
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
        while let Some((flag, more)) = rest.split_first() {
            let place = || flag.clone();
            let Some(name) = flag.strip_prefix("--").filter(|name| !name.is_empty()) else {
                let what =
                    "is not a flag; flags start with --, and a value that contains spaces must be quoted"
                        .into();
                return Err(ConfigError { place: place(), what });
            };
            let count = more.iter().take_while(|word| !word.starts_with("--")).count();
            // As in a file, one quoted argument may hold several values (`--save "60 1"`).
            let mut args = Vec::new();
            for word in &more[..count] {
                if word.contains(' ') {
                    args.extend(word.split_whitespace().map(str::to_owned));
                } else {
                    args.push(word.clone());
                }
            }
            config.apply(name, &args, &mut fresh).map_err(|what| ConfigError { place: place(), what })?;
            rest = &more[count..];
        }
        config.check_passwords()?;
        Ok(config)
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

    /// Like `apply_text`, but follows `include` directives using `read`.
    pub(super) fn apply_file(
        &mut self,
        text: &str,
        name: &str,
        read: &Reader<'_>,
        depth: usize,
        fresh: &mut bool,
    ) -> Result<(), ConfigError> {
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
        let line = line.trim();
        if line.is_empty() || line.starts_with('#') {
            return Ok(());
        }
        let place = format!("{name} line {number}");
        let fail = |what: String| ConfigError { place: place.clone(), what };
        let args = split_words(line.as_bytes()).ok_or_else(|| fail("a quote is not closed".to_owned()))?;
        let args: Vec<String> = args.iter().map(|word| String::from_utf8_lossy(word).into_owned()).collect();
        let (directive, values) = args.split_first().ok_or_else(|| fail("is empty".to_owned()))?;
        if !directive.eq_ignore_ascii_case("include") {
            return self.apply(directive, values, fresh).map_err(fail);
        }
        if depth >= INCLUDE_DEPTH_MAX {
            return Err(fail(format!(
                "files include each other too deeply (the limit is {INCLUDE_DEPTH_MAX} levels); check for \
                 an include cycle"
            )));
        }
        if values.is_empty() {
            return Err(fail(format!("'include': {NO_VALUE}")));
        }
        for path in values {
            let files = read(Path::new(path))
                .map_err(|error| fail(format!("'include': {path} cannot be read ({error})")))?;
            for ConfigFile { name, text } in files {
                self.apply_file(&text, &name, read, depth + 1, fresh)?;
            }
        }
        Ok(())
    }

    /// `fresh_save`: the next `save` replaces the default points instead of adding to them.
    fn apply(&mut self, name: &str, args: &[String], fresh_save: &mut bool) -> Result<(), String> {
        let directive =
            directives::find(name).ok_or_else(|| format!("unknown directive '{name}'{REMEDY}"))?;
        if args.is_empty() && !VALUE_OPTIONAL.contains(&directive.name) {
            return Err(format!("'{name}': {NO_VALUE}"));
        }
        if directive.name == "save" && !std::mem::take(fresh_save) && !args.concat().is_empty() {
            let mut points = std::mem::take(&mut self.save);
            (directive.set)(self, args)?;
            points.append(&mut self.save);
            self.save = points;
            return Ok(());
        }
        (directive.set)(self, args).map_err(|what| format!("'{name}': {what}"))
    }
}
