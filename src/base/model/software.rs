//! The name and version of the program that a process runs.

use super::info::Info;
use serde::{Deserialize, Serialize};
use std::fmt;

pub(crate) const VERSION_BYTES_MAX: usize = 64;

/// Vedette and Valkey also report the Redis version that they are compatible with, so Redis comes last.
const VERSION_FIELDS: [(&str, &str); 3] =
    [("vedette", "vedette_version"), ("valkey", "valkey_version"), ("redis", "redis_version")];

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Software {
    /// `vedette`, `valkey` or `redis`.
    pub name: String,
    pub version: String,
}

impl Software {
    pub(crate) fn read(info: &Info<'_>) -> Option<Self> {
        let (name, version) =
            VERSION_FIELDS.iter().find_map(|(name, field)| Some((*name, info.get(field)?)))?;
        is_version(version).then(|| Software { name: name.to_owned(), version: version.to_owned() })
    }
}

impl fmt::Display for Software {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.name, self.version)
    }
}

/// A version comes from another process and is printed on terminals, so its characters are restricted.
pub(crate) fn is_version(text: &str) -> bool {
    (1..=VERSION_BYTES_MAX).contains(&text.len())
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-+_".contains(&byte))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn own_version_takes_precedence_over_the_compatible_one() {
        for (info, expected) in [
            ("redis_version:7.0.15\r\n", Some("redis 7.0.15")),
            ("redis_version:7.2.4\r\nvalkey_version:9.1.0\r\n", Some("valkey 9.1.0")),
            ("redis_version:7.0.15\r\nvedette_version:0.3.0-rc.1\r\n", Some("vedette 0.3.0-rc.1")),
            ("redis_version:7\x1b[2J\r\n", None),
            ("role:master\r\n", None),
        ] {
            let software = Software::read(&Info::parse(info));
            assert_eq!(software.map(|software| software.to_string()).as_deref(), expected);
        }
    }
}
