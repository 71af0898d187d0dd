//! Errors of session commands. The texts match Redis 7 exactly.

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum SessionError {
    #[error("ERR syntax error")]
    Syntax,
    #[error("ERR value is not an integer or out of range")]
    NotInteger,
    #[error("ERR wrong number of arguments for '{0}' command")]
    Arity(String),
    /// The complete error text, including its code, such as `ERR ...`.
    #[error("{0}")]
    Text(String),
}

impl From<&'static str> for SessionError {
    fn from(text: &'static str) -> Self {
        SessionError::Text(text.to_owned())
    }
}
