//! The configuration error type: location, key and message.

use std::fmt;

/// One error, displayed as `line 5 column 3: masters[0]: ...`. The caller prepends the file name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigError {
    /// 1-based line and column of the key or the syntax error. `None` if the key is not in the text.
    pub at: Option<(usize, usize)>,
    /// The key path, such as `masters[1].quorum`. Empty if the message names the key.
    pub key: String,
    /// One sentence: what is wrong and the remedy.
    pub message: String,
}

impl ConfigError {
    pub(crate) fn key(key: impl Into<String>, message: impl Into<String>) -> Self {
        ConfigError { at: None, key: key.into(), message: message.into() }
    }
}

impl fmt::Display for ConfigError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some((line, column)) = self.at {
            write!(f, "line {line} column {column}: ")?;
        }
        if !self.key.is_empty() {
            write!(f, "{}: ", self.key)?;
        }
        f.write_str(&self.message)
    }
}

impl std::error::Error for ConfigError {}
