//! Deserializes YAML and reports all errors at once, each with its key path, position and a readable message.

mod events;
pub(crate) mod nested;
mod number;
mod origins;
mod overlay;
mod place;
#[cfg(test)]
mod reference_pages_tests;
mod shape;
mod size;
mod substitution;
pub(super) mod top_level;
mod tree;
mod watch;

use super::{ConfigError, limits};
use crate::base::stdx::byte_text;
use events::{Event, Parser};
use serde::de::{DeserializeOwned, IgnoredAny};
use watch::Watch;

use super::environment::{Environment, nearest};
use super::named_keys::NamedKeys;
pub(super) use number::quoted_number;
pub(crate) use origins::Origins;

/// Keys in milliseconds whose names do not include the unit.
const IN_MILLISECONDS: &[&str] =
    &["failover-timeout", "failovers-window", "forget-replicas-after", "master-reboot-down-after-period"];

/// How the environment applies to one kind of file.
#[derive(Clone, Copy)]
pub(super) struct Sources<'a> {
    pub(super) environment: &'a Environment,
    pub(super) prefix: &'static str,
    /// False for text that was converted from a format without `${NAME}`.
    pub(super) has_references: bool,
}

/// `file` is the usual name of this kind of file. It appears in the error if the text is of another kind.
pub(super) fn read<T: DeserializeOwned>(text: &str, file: &str) -> Result<T, Vec<ConfigError>> {
    read_noting_keys(text, file, &mut NamedKeys::default())
}

pub(super) fn read_noting_keys<T: DeserializeOwned>(
    text: &str,
    file: &str,
    keys: &mut NamedKeys,
) -> Result<T, Vec<ConfigError>> {
    deserialize(text, text, file, passes(text)?, keys)
}

/// Like `read`, with variables applied. `origins` records what came from them, and any warnings.
///
/// The variables change a parsed tree, which is then written as new text with all values escaped. A value
/// therefore cannot add keys, and errors are still located in the user's text.
pub(super) fn read_with<T: DeserializeOwned>(
    text: &str,
    file: &str,
    sources: Sources<'_>,
    origins: &mut Origins,
) -> Result<T, Vec<ConfigError>> {
    let passes = passes(text)?;
    let settings = sources.environment.settings(sources.prefix, &mut origins.warnings);
    let may_change = !settings.is_empty() || text.contains("${") || text.contains(substitution::ORDINAL);
    // Text that is not a YAML map takes the direct path, which explains what is wrong with it.
    let root = may_change.then(|| tree::parse(text).ok()?.into_map()).flatten();
    let Some(mut root) = root else { return deserialize(text, text, file, passes, &mut origins.keys) };
    let mut errors = overlay::apply::<T>(&mut root, &settings, sources.prefix, origins);
    errors.extend(substitution::apply(&mut root, sources, origins));
    if !errors.is_empty() {
        errors.truncate(passes);
        return Err(errors);
    }
    let merged = root.to_yaml();
    let passes = passes.min(size::EXPANDED_BYTES_MAX / merged.len().max(1)).max(2);
    deserialize(&merged, text, file, passes, &mut origins.keys)
}

/// Whether the value of a variable is a YAML list. An IPv6 address such as `[::1]:6379` is not.
pub(super) fn is_flow_list(value: &str) -> bool {
    value.trim().starts_with('[') && value.trim().ends_with(']')
}

/// Parses a list of texts. The error does not quote the value.
pub(super) fn read_texts(value: &str) -> Result<Vec<String>, String> {
    tree::parse(value)?.into_texts().ok_or_else(|| "expected a list of texts, as [\"a b\", c]".to_owned())
}

/// Checks size and encoding, and returns how many errors to look for. A comment may be in any encoding.
fn passes(text: &str) -> Result<usize, Vec<ConfigError>> {
    let size = size::measure(text).map_err(|error| vec![error])?;
    let is_not_utf8 =
        |event: &Event| matches!(event, Event::Scalar { text, .. } if !byte_text::is_plain(text));
    if !byte_text::is_plain(text)
        && let Some((_, at)) = Parser::new(text).into_iter().flatten().find(|(event, _)| is_not_utf8(event))
    {
        let message = "the value is not valid UTF-8; save the file as UTF-8".to_owned();
        return Err(vec![ConfigError { at: Some(at), key: String::new(), message }]);
    }
    Ok(size.passes())
}

/// Errors are located in `written`, the user's text from which `text` was derived.
fn deserialize<T: DeserializeOwned>(
    text: &str,
    written: &str,
    file: &str,
    passes: usize,
    keys: &mut NamedKeys,
) -> Result<T, Vec<ConfigError>> {
    let mut watch = Watch::default();
    let mut errors = Vec::new();
    loop {
        if errors.len() >= passes {
            errors.push(limits::more_errors());
            break;
        }
        let error = match watch.read(text) {
            Ok(value) if errors.is_empty() => {
                *keys = NamedKeys::new(watch.keys.take());
                return Ok(value);
            }
            Ok(_) => break,
            Err(error) => error,
        };
        if errors.is_empty()
            && let Err(error) = serde_yaml::from_str::<IgnoredAny>(text)
        {
            // A syntax error has no key path.
            let (at, message) = (position(&error), strip_location(&error, ""));
            return Err(vec![ConfigError { at, key: String::new(), message }]);
        }
        let path = watch.current_path();
        let message = strip_location(&error, &path);
        // A key that is missing only because it was skipped has already been reported.
        let already_reported =
            key_after_prefix(&message, "missing field `").is_some_and(|key| watch.is_skipped(&path, key));
        if !already_reported {
            let reported_at = position(&error).filter(|_| text == written);
            errors.push(to_config_error(written, &path, reported_at, &message, file));
        }
        if path.is_empty() {
            break;
        }
        // Skip this key so that the next pass finds the next error.
        watch.skip(path);
    }
    Err(errors)
}

/// Adds to each error the position of its key, if the key is in `text`.
pub(crate) fn placed(text: &str, mut errors: Vec<ConfigError>) -> Vec<ConfigError> {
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

/// The parser's message without its path and position, which often refer to the parent key.
fn strip_location(error: &serde_yaml::Error, path: &str) -> String {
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

/// Extracts the key name that follows `start` in a serde message.
fn key_after_prefix<'a>(message: &'a str, start: &str) -> Option<&'a str> {
    message.strip_prefix(start)?.split('`').next()
}

/// Suggests the closest key. serde's own message lists every valid key, which is too long to read.
fn unknown_field_message(message: &str, key: &str) -> String {
    const LISTED_MAX: usize = 8;
    let names: Vec<&str> = message.split('`').skip(3).step_by(2).collect();
    match nearest(key, names.iter().copied()) {
        Some(name) => format!("unknown field `{key}`; did you mean `{name}`?"),
        None if names.len() <= LISTED_MAX => message.to_owned(),
        None => format!(
            "unknown field `{key}`; check its indentation, and see docs/reference/configuration.md for all keys"
        ),
    }
}

fn to_config_error(
    text: &str,
    path: &str,
    reported_at: Option<(usize, usize)>,
    message: &str,
    file: &str,
) -> ConfigError {
    let at = place::find(text, path, 0);
    if let Some(key) = key_after_prefix(message, "unknown field `") {
        // The message already names the key.
        let above = path.strip_suffix(key).unwrap_or(path).trim_end_matches('.');
        return ConfigError { at, key: above.to_owned(), message: unknown_field_message(message, key) };
    }
    if let (true, Some((line, _))) = (message.starts_with("duplicate field"), at) {
        let message = format!("duplicate key, first set on line {line}; remove one of the two");
        return ConfigError { at: place::find(text, path, 1), key: path.to_owned(), message };
    }
    let whole = if path.is_empty() { format!("; is it a {file}?") } else { String::new() };
    // A missing top-level key has no meaningful position.
    let at = at.or_else(|| reported_at.filter(|_| !message.starts_with("missing field")));
    ConfigError {
        at,
        key: path.to_owned(),
        message: describe_expected_type(elide_long_value(message, &whole), path),
    }
}

/// Elides a quoted value unless it is a single short word. The parser quotes the offending text, which may be
/// a whole file of another kind, including its passwords.
fn elide_long_value(message: &str, whole: &str) -> String {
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

/// Replaces Rust type names such as `u64` with plain descriptions, taking the unit from the key name.
fn describe_expected_type(message: String, path: &str) -> String {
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
