//! Encrypts (seals) passwords that operators set at run time, before they are committed.
//!
//! Committed state is stored in every log and snapshot, so passwords are encrypted with keys derived from the
//! cluster secret, which every sentinel has and no log contains. Encryption is deterministic, so setting the
//! same password again gives the same value and changes nothing. It is also authenticated, so a modified
//! value fails to decrypt.
//!
//! The cipher is AES-256-SIV (RFC 5297), which is version 2 of the format. `old_levels` opens version 1.

use super::old_levels::{V1Cipher, decode_v1, with_byte_order_mark};
use crate::base::config::Secret;
use aes_siv::siv::Aes256Siv;
use hmac::{Hmac, KeyInit, Mac};
use sha2::Sha512;

const V2_PREFIX: &str = "sealed-v2:";
/// The newest version that this build opens.
const VERSION: u64 = 2;
/// In both versions the ciphertext follows a tag of this length.
pub(super) const TAG: usize = 16;
/// Maximum password length in bytes.
pub(crate) const BYTES_MAX: usize = 512;

/// The keys derived from the cluster secret.
pub(crate) struct Vault {
    keys: Keys,
    /// These only open passwords; see [`with_byte_order_mark`].
    old_keys: Keys,
}

struct Keys {
    v1: V1Cipher,
    v2_key: [u8; 64],
}

impl Vault {
    pub(crate) fn new(cluster_secret: &Secret) -> Self {
        let secret = cluster_secret.expose().trim();
        Vault { keys: Keys::new(secret), old_keys: Keys::new(&with_byte_order_mark(secret)) }
    }

    /// The tag covers `group`, so a value copied to another group fails to decrypt.
    pub(crate) fn seal(&self, group: &str, text: &str) -> String {
        #[expect(clippy::expect_used, reason = "AES-SIV fails only with more than 126 headers")]
        let bytes = self.keys.v2().encrypt([group], text.as_bytes()).expect("there is one header");
        format!("{V2_PREFIX}{}", hex::encode(bytes))
    }

    /// Returns `None` if the value is damaged, or was sealed under another secret or for another group.
    pub(crate) fn open(&self, group: &str, sealed: &str) -> Option<String> {
        self.keys.open(group, sealed).or_else(|| self.old_keys.open(group, sealed))
    }
}

impl Keys {
    fn new(secret: &str) -> Self {
        let secret = secret.as_bytes();
        let v2_key = keyed::<Hmac<Sha512>>(secret).chain_update(b"vedette seal v2: aes-256-siv").finalize();
        Keys { v1: V1Cipher::new(secret), v2_key: v2_key.into_bytes().into() }
    }

    fn open(&self, group: &str, sealed: &str) -> Option<String> {
        let text = match decode_v2(sealed) {
            Some(bytes) => self.v2().decrypt([group], &bytes).ok()?,
            None => self.v1.decrypt(group, &decode_v1(sealed)?)?,
        };
        String::from_utf8(text).ok()
    }

    fn v2(&self) -> Aes256Siv {
        Aes256Siv::new(&self.v2_key.into())
    }
}

/// Whether a string has the format of a sealed password. Its validity cannot be checked without the key.
pub(crate) fn is_sealed(text: &str) -> bool {
    decode_v1(text).is_some() || decode_v2(text).is_some()
}

/// Whether the sealed password is empty, which stands for none. That shows without the key, so it also holds after a
/// change of the cluster secret.
pub(crate) fn is_empty(sealed: &str) -> bool {
    decode_v2(sealed).is_some_and(|bytes| bytes.len() == TAG)
}

/// An empty password, for a caller that has no key.
pub(crate) fn empty() -> String {
    format!("{V2_PREFIX}{}", hex::encode([0; TAG]))
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("is sealed in version {0}, which is newer than this version reads ({VERSION}): upgrade Vedette")]
pub(crate) struct NewerVersion(u64);

/// Detects a password sealed by a newer release. It is intact, so the operator must be advised to upgrade
/// rather than to set it again.
pub(crate) fn newer_version(sealed: &str) -> Option<NewerVersion> {
    let (version, _) = sealed.strip_prefix("sealed-v")?.split_once(':')?;
    version.parse().ok().filter(|version| *version > VERSION).map(NewerVersion)
}

#[expect(clippy::expect_used, reason = "HMAC accepts keys of any length")]
pub(super) fn keyed<M: KeyInit>(key: &[u8]) -> M {
    M::new_from_slice(key).expect("any key length is valid")
}

pub(super) fn decode_v2(sealed: &str) -> Option<Vec<u8>> {
    decode(sealed.strip_prefix(V2_PREFIX)?.as_bytes())
}

pub(super) fn decode(digits: &[u8]) -> Option<Vec<u8>> {
    hex::decode(digits).ok().filter(|bytes| (TAG..=TAG + BYTES_MAX).contains(&bytes.len()))
}

// Redacted because the struct holds keys.
impl std::fmt::Debug for Vault {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Vault(redacted)")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_of_commit_0395119_is_opened() {
        let vault = Vault::new(&Secret::new("fixture-cluster-secret".to_owned()));
        let released = include_str!("../../../tests/released/0395119/password.sealed");
        assert_eq!(vault.open("mymaster", released).as_deref(), Some("fixture-password"));
    }

    #[test]
    fn version_2_has_the_exact_bytes_of_aes_siv() {
        // Computed independently, with `hmac` and `cryptography`'s `AESSIV` in Python.
        let expected = "sealed-v2:60326a14f87c0df3513c3c425011d598bfd76298c4c9d863ee3aa91a50e1a9dd";
        let vault = Vault::new(&Secret::new("fixture-cluster-secret".to_owned()));
        assert_eq!(vault.seal("mymaster", "fixture-password"), expected);
        assert_eq!(vault.open("mymaster", expected).as_deref(), Some("fixture-password"));
    }

    #[test]
    fn a_password_that_0_4_0_sealed_under_a_file_with_a_byte_order_mark_is_opened() {
        let vault = |secret: &str| Vault::new(&Secret::new(secret.to_owned()));
        let sealed = vault("\u{feff}fixture-cluster-secret").seal("mymaster", "fixture-password");
        let opened = vault("fixture-cluster-secret").open("mymaster", &sealed);
        assert_eq!(opened.as_deref(), Some("fixture-password"));
    }

    #[test]
    fn version_1_format_check_accepts_the_same_digits_as_commit_0395119() {
        for pair in ["0f", "0F", "+f", "f+", "++", "-0", " f", "é"] {
            let sealed = format!("sealed:{}", pair.repeat(TAG));
            assert_eq!(is_sealed(&sealed), u8::from_str_radix(pair, 16).is_ok(), "{pair}");
        }
    }

    #[test]
    fn only_a_prefix_with_a_higher_version_is_newer() {
        assert_eq!(newer_version("sealed-v3:any text"), Some(NewerVersion(3)));
        for text in
            ["sealed:00", "sealed-v1:00", "sealed-v2:00", "sealed-v:00", "sealed-v3", "sealed-vx:", ""]
        {
            assert_eq!(newer_version(text), None, "{text}");
        }
    }

    #[test]
    fn decryption_requires_the_same_secret_and_group() {
        let vault = |secret: &str| Vault::new(&Secret::new(secret.to_owned()));
        let ours = vault("0123456789abcdef0123");
        let long = "x".repeat(BYTES_MAX);
        let passwords = ["", "s3cret", "schlüssel mit ümlaut", &long];
        for password in passwords {
            let sealed = ours.seal("mymaster", password);
            assert!(is_sealed(&sealed));
            assert!(password.is_empty() || !sealed.contains(password));
            assert_eq!(ours.open("mymaster", &sealed).as_deref(), Some(password));
            assert_eq!(sealed, ours.seal("mymaster", password), "encryption is deterministic");
            assert_eq!(ours.open("other", &sealed), None);
            assert_eq!(vault("another secret of ours").open("mymaster", &sealed), None);
            let mut damaged = sealed.clone().into_bytes();
            let last = damaged.len() - 1;
            damaged[last] = if damaged[last] == b'0' { b'1' } else { b'0' };
            assert_eq!(ours.open("mymaster", &String::from_utf8(damaged).unwrap()), None);
        }
        for not in ["s3cret", "sealed:", "sealed:zz", "sealed:00", "sealed-v2:", "sealed-v2:00"] {
            assert!(!is_sealed(not) && ours.open("m", not).is_none(), "{not}");
        }
        assert!(!format!("{ours:?}").contains("012345"));
    }
}
