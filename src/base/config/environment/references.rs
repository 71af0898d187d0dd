//! Replaces `${NAME}` and `${NAME:-default}` in one value. Text that is not a complete reference stays as it
//! is, and the value of a variable is never searched for further references.

use super::Environment;
use crate::base::config::limits::FILE_BYTES_MAX;

/// Marks a reference that is also replaced in free text.
const EXPLICIT: &str = "env:";

/// Which references a value may contain.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::base::config) enum Syntax {
    Any,
    /// Only `${env:NAME}`. Passwords and templates in existing files may contain `${NAME}` literally.
    ExplicitOnly,
}

struct Reference<'a> {
    name: &'a str,
    default: Option<&'a str>,
    /// Length of the whole reference in bytes.
    length: usize,
}

pub(in crate::base::config) struct Replaced<'a> {
    pub(in crate::base::config) text: String,
    /// The variables that were referenced.
    pub(in crate::base::config) variables: Vec<&'a str>,
}

#[derive(Debug, thiserror::Error)]
pub(in crate::base::config) enum ReferenceError {
    #[error(
        "the variable {0} is empty or not set; set it, give a default with ${{{0}:-default}}, or write $${{{0}}} \
         for the text itself"
    )]
    Unset(String),
    #[error("the variable {0} is not valid UTF-8; pass such a secret with the path env:{0}")]
    NotText(String),
    #[error("the variables in this value make it longer than a configuration file may be")]
    TooLong,
}

/// The reference at the start of `text`.
fn reference(text: &str, syntax: Syntax) -> Option<Reference<'_>> {
    let inner = text.strip_prefix("${")?;
    let inner = match inner.strip_prefix(EXPLICIT).filter(|rest| !rest.starts_with('-')) {
        Some(inner) => inner,
        None if syntax == Syntax::Any => inner,
        None => return None,
    };
    let (name, rest) = inner.split_at(inner.find(|c: char| !c.is_ascii_alphanumeric() && c != '_')?);
    if !name.starts_with(|c: char| !c.is_ascii_digit()) {
        return None;
    }
    let (default, rest) = match rest.strip_prefix(":-") {
        // Stopping at `{` keeps the search linear in a text of unclosed references.
        Some(rest) => rest.find(['{', '}']).map(|end| (Some(&rest[..end]), &rest[end..]))?,
        None => (None, rest),
    };
    Some(Reference { name, default, length: text.len() - rest.strip_prefix('}')?.len() })
}

pub(in crate::base::config) fn replace<'a>(
    mut rest: &'a str,
    syntax: Syntax,
    environment: &Environment,
) -> Result<Replaced<'a>, ReferenceError> {
    let mut replaced = Replaced { text: String::new(), variables: Vec::new() };
    while let Some(start) = rest.find("${") {
        let (before, candidate) = rest.split_at(start);
        let Some(found) = reference(candidate, syntax) else {
            replaced.text.push_str(&rest[..start + 2]);
            rest = &rest[start + 2..];
            continue;
        };
        rest = &candidate[found.length..];
        if let Some(before) = before.strip_suffix('$') {
            replaced.text.extend([before, &candidate[..found.length]]);
            continue;
        }
        let value = environment.variables.get(found.name).map(String::as_str).filter(|text| !text.is_empty());
        let value = value.or(found.default).ok_or_else(|| ReferenceError::Unset(found.name.to_owned()))?;
        if !crate::base::stdx::byte_text::is_plain(value) {
            return Err(ReferenceError::NotText(found.name.to_owned()));
        }
        replaced.text.extend([before, value]);
        replaced.variables.push(found.name);
        if replaced.text.len() > FILE_BYTES_MAX {
            return Err(ReferenceError::TooLong);
        }
    }
    replaced.text.push_str(rest);
    Ok(replaced)
}

/// Protects `text` from substitution, for use as a path, name or address in a generated YAML file.
pub fn escape(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for (at, character) in text.char_indices() {
        if character == '$' && reference(&text[at..], Syntax::Any).is_some() {
            escaped.push('$');
        }
        escaped.push(character);
    }
    escaped
}
