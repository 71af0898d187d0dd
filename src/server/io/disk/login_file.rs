//! `vedette-PORT.logins`: the login exemptions that release 0.4.0 granted. They have no effect, and are read only to
//! warn. The file is never changed, because 0.4.0 needs it after a rollback.

use crate::base::session::acl::user::hash;
use crate::io::disk::atomic_file;
use serde::Deserialize;
use std::path::{Path, PathBuf};

pub(super) const EXTENSION: &str = "logins";
const BYTES_MAX: u64 = 1 << 20;
const VERSION: u32 = 1;

#[derive(Debug, Default, Deserialize)]
pub(crate) struct Exemptions {
    version: u32,
    /// The sentinels' user, if its rules alone did not allow it to share users.
    pub(crate) sentinel_user: Option<String>,
    /// The SHA-256 of the password in `requirepass-file` over which the line of `default` won.
    unused_password: Option<String>,
}

impl Exemptions {
    fn decode(bytes: &[u8]) -> Result<Self, String> {
        let exemptions = serde_json::from_slice::<Self>(bytes).ok();
        exemptions.filter(|it| it.version == VERSION).ok_or_else(|| "it is damaged".to_owned())
    }

    /// Whether the line of `default` won over this password of `requirepass-file`.
    pub(crate) fn ignores(&self, password: &[u8]) -> bool {
        self.unused_password == Some(hex::encode(hash(password)))
    }
}

#[derive(Debug)]
pub(crate) struct LoginFile {
    path: PathBuf,
}

impl LoginFile {
    pub(super) fn beside(state_file: &Path) -> Self {
        LoginFile { path: state_file.with_extension(EXTENSION) }
    }

    /// A missing file has no exemptions.
    pub(crate) fn read(&self) -> Result<Exemptions, String> {
        let bytes = atomic_file::read(&self.path, BYTES_MAX).map_err(|error| error.to_string());
        bytes
            .and_then(|bytes| bytes.as_deref().map_or_else(|| Ok(Exemptions::default()), Exemptions::decode))
            .map_err(|reason| format!("{} cannot be read: {reason}", self.path.display()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const VERSION_1: &str = include_str!("../../../../tests/released/logins-1/server.logins");

    #[test]
    fn version_1_is_read() {
        let exemptions = Exemptions::decode(VERSION_1.as_bytes()).unwrap();
        assert_eq!(exemptions.sentinel_user.as_deref(), Some("watch"));
        assert!(exemptions.ignores(b"filed") && !exemptions.ignores(b"rotated"));
    }

    #[test]
    fn a_truncated_file_or_another_version_is_refused() {
        for length in 0..VERSION_1.trim_end().len() {
            assert!(Exemptions::decode(&VERSION_1.as_bytes()[..length]).is_err(), "{length}");
        }
        assert!(
            Exemptions::decode(VERSION_1.replace(r#""version":1"#, r#""version":2"#).as_bytes()).is_err()
        );
    }
}
