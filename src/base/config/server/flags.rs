//! Groups the command-line arguments of `vedette server` into directives, as redis-server does.

use super::directives;
use super::sources::{ConfigError, VALUE_OPTIONAL};
use crate::base::config::conf_line;

/// A directive given on the command line.
pub(super) struct Flag {
    pub(super) name: String,
    pub(super) values: Vec<String>,
}

/// Whether `word` is a value even though it may begin with two dashes. Redis takes any word that directly
/// follows a name as its value. A known directive is never taken as one here, so that a value lost to an unset
/// shell variable is reported.
pub(crate) fn is_first_value(word: &str) -> bool {
    let name = word.strip_prefix("--").and_then(|rest| rest.split_ascii_whitespace().next());
    name.is_none_or(|name| {
        directives::find(name).is_none()
            && !["include", "sentinel", "log-level"].iter().any(|known| known.eq_ignore_ascii_case(name))
    })
}

/// Returns the first directive and the arguments after it.
pub(super) fn split_first<'a>(
    first: &str,
    mut rest: &'a [String],
) -> Result<(Flag, &'a [String]), ConfigError> {
    let Some(text) = first.strip_prefix("--").filter(|text| !text.trim().is_empty()) else {
        let what = "is not a flag; flags start with --, and a value that contains spaces must be quoted";
        return Err(ConfigError { place: first.to_owned(), what: what.into() });
    };
    // Lists in Compose and Kubernetes files often hold a name and its value in one argument.
    let (name, inline) = text.split_once(|c: char| c.is_ascii_whitespace()).unwrap_or((text, ""));
    // The name is parsed with the values, so that a value may begin with `#`.
    let words = conf_line::split(&format!("{name} {inline}"))
        .ok_or_else(|| ConfigError { place: format!("--{name}"), what: "a quote is not closed".into() })?;
    let mut values: Vec<String> = words.into_iter().skip(1).collect();
    let needs_value =
        values.is_empty() && !VALUE_OPTIONAL.iter().any(|known| known.eq_ignore_ascii_case(name));
    let forced = usize::from(needs_value && rest.first().is_some_and(|word| is_first_value(word)));
    let count = forced + rest[forced..].iter().take_while(|word| !word.starts_with("--")).count();
    for word in &rest[..count] {
        values.extend(directives::split_value(name, word));
    }
    rest = &rest[count..];
    Ok((Flag { name: name.to_owned(), values }, rest))
}
