//! Records which keys came from variables, so that errors name the variable and do not show its value.

use super::watch::child_path;
use crate::base::config::environment::variable_name;
use crate::base::config::named_keys::NamedKeys;
use crate::base::config::{ConfigError, Secret, limits};

/// A value of at least this length is removed from messages even where it is not quoted. Shorter ones would
/// match ordinary words and numbers.
const DISTINCTIVE_BYTES: usize = 8;

#[derive(Debug)]
pub struct Origins {
    prefix: &'static str,
    origins: Vec<Origin>,
    pub(in crate::base::config) keys: NamedKeys,
    /// Variables that were ignored, and references that were left as written.
    pub warnings: Vec<String>,
}

#[derive(Debug)]
struct Origin {
    key: String,
    variables: String,
    /// The file refers to the variables, so the key's line is still of use.
    is_in_file: bool,
    values: Vec<Secret>,
}

/// Whether `key` is `above` or inside it.
fn is_within(key: &str, above: &str) -> bool {
    key.strip_prefix(above).is_some_and(|rest| rest.is_empty() || rest.starts_with(['.', '[']))
}

impl Origins {
    pub(in crate::base::config) fn new(prefix: &'static str) -> Self {
        Origins { prefix, origins: Vec::new(), keys: NamedKeys::default(), warnings: Vec::new() }
    }

    pub(super) fn add_variable(&mut self, key: String, variable: &str, values: Vec<String>) {
        let values = values.into_iter().map(Secret::new).collect();
        self.origins.push(Origin { key, variables: variable.to_owned(), is_in_file: false, values });
    }

    pub(super) fn add_references(&mut self, key: &str, variables: &[&str], value: &str) {
        if !variables.is_empty() {
            let (key, values) = (key.to_owned(), vec![Secret::new(value.to_owned())]);
            let mut variables = variables.to_vec();
            variables.dedup();
            self.origins.push(Origin { key, variables: variables.join(", "), is_in_file: true, values });
        }
    }

    pub(in crate::base::config) fn is_from_variable(&self, key: &str) -> bool {
        self.origins.iter().any(|origin| is_within(key, &origin.key))
    }

    /// Adds to each error its position in `text`, or the variable that set its key.
    pub(crate) fn locate(&self, text: &str, errors: Vec<ConfigError>) -> Vec<ConfigError> {
        let mut errors = super::placed(text, errors);
        if !self.origins.is_empty() && errors.len() > limits::ERRORS_MAX + 1 {
            // Each error is compared with every origin.
            errors.truncate(limits::ERRORS_MAX);
            errors.push(limits::more_errors());
        }
        errors.into_iter().map(|error| self.attribute(error, text.is_empty())).collect()
    }

    /// Like `locate`, followed by the warnings: a misspelled variable often explains a missing key.
    pub(in crate::base::config) fn report(&self, text: &str, errors: Vec<ConfigError>) -> Vec<ConfigError> {
        let warnings = self.warnings.iter().map(|warning| ConfigError::key("", format!("note: {warning}")));
        self.locate(text, errors).into_iter().chain(warnings.take(limits::ERRORS_MAX)).collect()
    }

    fn attribute(&self, mut error: ConfigError, has_no_file: bool) -> ConfigError {
        if let Some(key) = super::key_after_prefix(&error.message, "missing field `")
            && (has_no_file || (error.at.is_none() && !error.key.is_empty()))
        {
            // The parser reports a missing key at its parent, and validation at the key itself.
            let path = if error.key == key { key.to_owned() } else { child_path(&error.key, key) };
            let variable = variable_name(self.prefix, &path);
            error.message = format!("{}; set {variable}", error.message);
            return error;
        }
        let related =
            |origin: &&Origin| is_within(&error.key, &origin.key) || is_within(&origin.key, &error.key);
        for origin in self.origins.iter().filter(related) {
            for value in origin.values.iter().map(Secret::expose).filter(|value| !value.is_empty()) {
                error.message = redact(&error.message, value);
            }
        }
        if let Some(origin) = self.origins.iter().rfind(|origin| is_within(&error.key, &origin.key)) {
            error.key = format!("{} (from {})", error.key, origin.variables);
            error.at = error.at.filter(|_| origin.is_in_file);
        }
        error
    }
}

fn redact(message: &str, value: &str) -> String {
    let mut message = message.replace(&format!("{value:?}"), "\"...\"");
    for quote in ['\'', '"', '`'] {
        message = message.replace(&format!("{quote}{value}{quote}"), &format!("{quote}...{quote}"));
    }
    if value.len() >= DISTINCTIVE_BYTES { message.replace(value, "...") } else { message }
}
