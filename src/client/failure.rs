//! The error of a command, with its exit status.

/// An early exit of a command: its status and error message.
#[derive(Debug)]
pub(crate) struct Failure {
    pub(crate) status: u8,
    /// Empty if the error was already printed.
    pub(crate) message: String,
}

impl Failure {
    /// The operation failed (status 1).
    pub(crate) fn new(message: impl Into<String>) -> Self {
        Failure { status: 1, message: message.into() }
    }

    /// The command line or a file is invalid (status 2).
    pub(crate) fn usage(message: impl Into<String>) -> Self {
        Failure { status: 2, message: message.into() }
    }

    /// Exits with `status` and no message, because the error was already printed.
    pub(crate) fn silent(status: u8) -> Self {
        Failure { status, message: String::new() }
    }
}

impl From<std::io::Error> for Failure {
    fn from(error: std::io::Error) -> Self {
        Failure::new(error.to_string())
    }
}
