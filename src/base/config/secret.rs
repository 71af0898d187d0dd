//! A secret that cannot be printed by accident: it has no `Display`, and its `Debug` is redacted. The caller
//! reads the secret file.

use crate::base::stdx::byte_text;
use std::borrow::Cow;

#[derive(Clone, PartialEq, Eq)]
pub struct Secret(String);

impl Secret {
    /// The secret in a file, or in one line of a list, without the spaces and line ends that editors and templates
    /// put around it. `None` if nothing is left.
    pub(crate) fn from_file_text(text: &str) -> Option<Self> {
        // Only ASCII, because the last bytes of a password may happen to form a Unicode space.
        let text = text.trim_ascii();
        (!text.is_empty()).then(|| Secret(text.to_owned()))
    }

    /// Builds a secret from a directive's value, verbatim.
    pub fn new(text: String) -> Self {
        Secret(text)
    }

    /// The text. Bytes of a password that are not UTF-8 appear as private-use characters.
    pub fn expose(&self) -> &str {
        &self.0
    }

    /// The bytes to send or compare. Both accessors begin with `expose`, so that uses are easy to audit.
    pub(crate) fn expose_bytes(&self) -> Cow<'_, [u8]> {
        byte_text::decode(&self.0)
    }

    pub(crate) fn is_utf8(&self) -> bool {
        byte_text::is_plain(&self.0)
    }
}

impl std::fmt::Debug for Secret {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Secret(redacted)")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn trims_file_text_and_redacts_debug_output() {
        let secret = Secret::from_file_text(" hunter 2 \r\n\n").unwrap();
        assert_eq!(secret.expose(), "hunter 2");
        assert_eq!(format!("{secret:?}"), "Secret(redacted)");
        assert!(Secret::from_file_text("\n").is_none());
    }
}
