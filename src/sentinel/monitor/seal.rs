//! Encrypts (seals) passwords that operators set at run time, before they are committed.
//!
//! Committed state is stored in every log and snapshot, so passwords are encrypted with keys derived from the
//! cluster secret, which every sentinel has and no log contains. Encryption is deterministic: the tag is
//! derived from the password and the group, so setting the same password again gives the same ciphertext and
//! changes nothing. The tag also authenticates the ciphertext, so modified input fails to decrypt.

use crate::config::Secret;
use hmac::{Hmac, KeyInit, Mac};
use sha2::Sha256;
use subtle::ConstantTimeEq;

/// Prefix of version 1. Later versions use `sealed-v<N>:`.
pub const MARK: &str = "sealed:";
const VERSION: u64 = 1;
const TAG: usize = 16;
/// The longest password.
pub const BYTES_MAX: usize = 512;

pub struct Vault {
    mac_key: [u8; 32],
    cipher_key: [u8; 32],
}

impl Vault {
    pub fn new(cluster_secret: &Secret) -> Self {
        let secret = cluster_secret.expose().trim().as_bytes();
        Vault {
            mac_key: prf(secret, &[b"vedette vault: tag"]),
            cipher_key: prf(secret, &[b"vedette vault: hide"]),
        }
    }

    /// The tag covers `group`, so a ciphertext copied to another group fails to decrypt.
    pub fn seal(&self, group: &str, text: &str) -> String {
        let tag = self.tag(group, text.as_bytes());
        let mut bytes = tag.to_vec();
        bytes.extend(self.apply_keystream(&tag, text.as_bytes()));
        let hex: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
        format!("{MARK}{hex}")
    }

    /// `None`: sealed under another secret or for another group, or damaged.
    pub fn open(&self, group: &str, sealed: &str) -> Option<String> {
        let bytes = unhex(sealed.strip_prefix(MARK)?)?;
        let (tag, hidden) = bytes.split_at_checked(TAG)?;
        let text = self.apply_keystream(tag, hidden);
        bool::from(self.tag(group, &text).ct_eq(tag)).then(|| String::from_utf8(text).ok())?
    }

    fn tag(&self, group: &str, text: &[u8]) -> [u8; TAG] {
        let length = (group.len() as u64).to_le_bytes();
        let whole = prf(&self.mac_key, &[&length, group.as_bytes(), text]);
        let mut tag = [0; TAG];
        tag.copy_from_slice(&whole[..TAG]);
        tag
    }

    /// Encrypts or decrypts by XOR with a keystream derived from the key and the tag.
    fn apply_keystream(&self, tag: &[u8], text: &[u8]) -> Vec<u8> {
        let mut out = Vec::with_capacity(text.len());
        for (count, piece) in text.chunks(32).enumerate() {
            let stream = prf(&self.cipher_key, &[tag, &(count as u64).to_le_bytes()]);
            out.extend(piece.iter().zip(stream).map(|(byte, mask)| byte ^ mask));
        }
        out
    }
}

/// Whether a string has the format of a sealed password. Its validity cannot be checked without the key.
pub fn is_sealed(text: &str) -> bool {
    let bytes = text.strip_prefix(MARK).and_then(unhex);
    bytes.is_some_and(|bytes| (TAG..=TAG + BYTES_MAX).contains(&bytes.len()))
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("is sealed in version {0}, which is newer than this version reads ({VERSION}): upgrade Vedette")]
pub(crate) struct NewerVersion(u64);

/// Such a password is intact, so the operator must not be advised to set it again.
pub(crate) fn newer_version(sealed: &str) -> Option<NewerVersion> {
    let (version, _) = sealed.strip_prefix("sealed-v")?.split_once(':')?;
    version.parse().ok().filter(|version| *version > VERSION).map(NewerVersion)
}

fn prf(key: &[u8], parts: &[&[u8]]) -> [u8; 32] {
    // HMAC accepts keys of any length, so this never fails.
    let Ok(mut mac) = Hmac::<Sha256>::new_from_slice(key) else { return [0; 32] };
    for part in parts {
        mac.update(part);
    }
    mac.finalize().into_bytes().into()
}

fn unhex(text: &str) -> Option<Vec<u8>> {
    let bytes = text.as_bytes();
    if !bytes.len().is_multiple_of(2) || bytes.len() > 2 * (TAG + BYTES_MAX) || !text.is_ascii() {
        return None;
    }
    (0..bytes.len()).step_by(2).map(|at| u8::from_str_radix(&text[at..at + 2], 16).ok()).collect()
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
    fn a_password_is_sealed_to_the_same_text_as_by_commit_0395119() {
        let vault = Vault::new(&Secret::new("fixture-cluster-secret".to_owned()));
        let released = include_str!("../../../tests/released/0395119/password.sealed");
        assert_eq!(vault.seal("mymaster", "fixture-password"), released);
    }

    #[test]
    fn only_a_prefix_with_a_higher_version_is_newer() {
        assert_eq!(newer_version("sealed-v2:any text"), Some(NewerVersion(2)));
        for text in ["sealed:00", "sealed-v1:00", "sealed-v:00", "sealed-v2", "sealed-vx:", ""] {
            assert_eq!(newer_version(text), None, "{text}");
        }
    }

    #[test]
    fn decryption_requires_the_same_secret_and_group() {
        let vault = |secret: &str| Vault::new(&Secret::new(secret.to_owned()));
        let ours = vault("0123456789abcdef0123");
        let long = "x".repeat(BYTES_MAX);
        for password in ["", "s3cret", "schlüssel mit ümlaut", &long] {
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
        for not in ["s3cret", "sealed:", "sealed:zz", "sealed:00"] {
            assert!(!is_sealed(not) && ours.open("m", not).is_none(), "{not}");
        }
        assert!(!format!("{ours:?}").contains("012345"));
    }
}
