//! The text of a YAML file to types, with every mistake at once: each with the path of its key, the line where
//! that stands, and words for people.

mod place;
mod size;
mod watch;

use super::{ConfigError, limits};
use serde::de::{DeserializeOwned, IgnoredAny};
use watch::Watch;

/// Redis' names, which say no unit.
const IN_MILLISECONDS: &[&str] =
    &["failover-timeout", "failovers-window", "forget-replicas-after", "master-reboot-down-after-period"];

/// `file` is how such a file is called, for whoever gave one of another kind.
pub(super) fn read<T: DeserializeOwned>(text: &str, file: &str) -> Result<T, Vec<ConfigError>> {
    let passes = size::measure(text).map_err(|error| vec![error])?.passes();
    let mut watch = Watch::default();
    let mut errors = Vec::new();
    loop {
        if errors.len() >= passes {
            errors.push(limits::more_errors());
            break;
        }
        let error = match watch.read(text) {
            Ok(value) if errors.is_empty() => return Ok(value),
            Ok(_) => break,
            Err(error) => error,
        };
        if errors.is_empty()
            && let Err(error) = serde_yaml::from_str::<IgnoredAny>(text)
        {
            // What is no YAML has no keys.
            let (at, message) = (position(&error), bare(&error, ""));
            return Err(vec![ConfigError { at, key: String::new(), message }]);
        }
        let path = watch.place();
        let message = bare(&error, &path);
        // A key that is missing because it was left out has had its complaint.
        let follows = named(&message, "missing field `").is_some_and(|key| watch.leaves_out(&path, key));
        if !follows {
            errors.push(complaint(text, &path, &error, &message, file));
        }
        if path.is_empty() {
            break;
        }
        // The next round finds the next mistake.
        watch.leave_out(path);
    }
    Err(errors)
}

/// The same complaints, each with the place of its key where the text has it.
pub fn placed(text: &str, mut errors: Vec<ConfigError>) -> Vec<ConfigError> {
    if errors.is_empty() {
        return errors;
    }
    // The text may be a sentinel.conf, which was never measured as YAML.
    let passes = size::measure(text).map_or(0, |size| size.passes());
    for error in errors.iter_mut().filter(|error| error.at.is_none()).take(passes) {
        error.at = place::find(text, &error.key, 0);
    }
    errors
}

fn position(error: &serde_yaml::Error) -> Option<(usize, usize)> {
    error.location().map(|location| (location.line(), location.column()))
}

/// The parser's sentence without the place that it puts around it: it is often that of the key above.
fn bare(error: &serde_yaml::Error, path: &str) -> String {
    let mut message = error.to_string();
    if let Some((line, column)) = position(error)
        && let Some(end) = message.find(&format!(" at line {line} column {column}"))
    {
        message.truncate(end);
    }
    match message.split_once(": ") {
        Some((place, rest)) if path.starts_with(place) => rest.to_owned(),
        _ => message,
    }
}

/// The key that a sentence of serde begins with.
fn named<'a>(message: &'a str, start: &str) -> Option<&'a str> {
    message.strip_prefix(start)?.split('`').next()
}

/// serde lists every key there is, which nobody reads where there are fifty.
fn unknown(message: &str, key: &str) -> String {
    const LISTED_MAX: usize = 8;
    const ALIKE: f64 = 0.8;
    let names: Vec<&str> = message.split('`').skip(3).step_by(2).collect();
    let alike = |name: &&str| strsim::jaro_winkler(name, key);
    let nearest = names.iter().copied().max_by(|a, b| alike(a).total_cmp(&alike(b)));
    match nearest.filter(|name| alike(name) >= ALIKE) {
        Some(name) => format!("unknown field `{key}`; did you mean `{name}`?"),
        None if names.len() <= LISTED_MAX => message.to_owned(),
        None => format!("unknown field `{key}`; the sentinel.yaml that Vedette comes with has every key"),
    }
}

fn complaint(text: &str, path: &str, error: &serde_yaml::Error, message: &str, file: &str) -> ConfigError {
    let at = place::find(text, path, 0);
    if let Some(key) = named(message, "unknown field `") {
        // The sentence names it already.
        let above = path.strip_suffix(key).unwrap_or(path).trim_end_matches('.');
        return ConfigError { at, key: above.to_owned(), message: unknown(message, key) };
    }
    if let (true, Some((line, _))) = (message.starts_with("duplicate field"), at) {
        let message = format!("stands on line {line} already; remove one of the two");
        return ConfigError { at: place::find(text, path, 1), key: path.to_owned(), message };
    }
    let whole = if path.is_empty() { format!("; is it a {file}?") } else { String::new() };
    // A key that is missing at the top is missing nowhere in particular.
    let at = at.or_else(|| position(error).filter(|_| !message.starts_with("missing field")));
    ConfigError { at, key: path.to_owned(), message: in_words(bounded(message, &whole), path) }
}

/// The parser quotes a text that does not fit, which may be a whole file of another kind with its passwords:
/// only a single short word is repeated.
fn bounded(message: &str, whole: &str) -> String {
    const WORD_BYTES_MAX: usize = 80;
    const QUOTE: &str = "string \"";
    let Some(start) = message.find(QUOTE).map(|at| at + QUOTE.len()) else { return message.to_owned() };
    let Some(end) = message.rfind("\", expected").filter(|end| *end >= start) else {
        return message.to_owned();
    };
    let value = &message[start..end];
    if value.len() <= WORD_BYTES_MAX && !value.contains(char::is_whitespace) {
        return message.to_owned();
    }
    format!("{}...{}{whole}", &message[..start], &message[end..])
}

/// `expected u64` is said to programmers; the key knows the unit.
fn in_words(message: String, path: &str) -> String {
    let Some((found, kind)) = message.rsplit_once(", expected ") else { return message };
    let key = path.rsplit('.').next().unwrap_or(path);
    let wanted = match kind {
        "u16" | "u64" | "usize" if key.ends_with("port") => "a port, 0 to 65535",
        "u64" if key.contains("milliseconds") || key.ends_with("-ms") || IN_MILLISECONDS.contains(&key) => {
            "a whole number of milliseconds"
        }
        "u64" if key.ends_with("-seconds") => "a whole number of seconds",
        "u16" | "u64" | "usize" => "a whole number",
        "a sequence" => "a list",
        "path string" => "a path",
        _ if kind.starts_with("struct ") => "keys of its own, each with a value",
        _ => return message,
    };
    format!("{found}, expected {wanted}")
}
