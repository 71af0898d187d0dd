//! Derives a session's name and encryption key from its token and its owner. Neither the token nor the key is
//! replicated, so the stream, the data files and `MONITOR` reveal no reply of a completion record and allow no resume.
//! The commands of read records are not encrypted, because replicas run them without the key.

use crate::base::resp::proxy::SessionToken;
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use sha2::{Digest, Sha512};

/// Gives a template another nonce than the completion record with the same number, which has at most 63 bits.
const TEMPLATE_BIT: u64 = 1 << 63;

/// The public name of a session.
pub(super) type Name = u128;

pub(super) struct Secret {
    pub(super) name: Name,
    key: LessSafeKey,
}

impl Secret {
    pub(super) fn derive(token: SessionToken, owner: &str) -> Option<Self> {
        let hash = Sha512::new().chain_update(token.0.to_be_bytes()).chain_update(owner).finalize();
        let key = UnboundKey::new(&CHACHA20_POLY1305, &hash[32..]).ok()?;
        Some(Secret { name: Name::from_be_bytes(hash[..16].try_into().ok()?), key: LessSafeKey::new(key) })
    }

    /// `last` is the number of the last reply in `replies`.
    pub(super) fn encrypt(&self, attempt: u32, last: u64, replies: &[u8]) -> Option<Vec<u8>> {
        let mut bytes = Vec::with_capacity(replies.len() + CHACHA20_POLY1305.tag_len());
        bytes.extend_from_slice(replies);
        self.key.seal_in_place_append_tag(nonce(attempt, last), Aad::empty(), &mut bytes).ok()?;
        Some(bytes)
    }

    pub(super) fn decrypt(&self, attempt: u32, last: u64, encrypted: &[u8]) -> Option<Vec<u8>> {
        let mut bytes = encrypted.to_vec();
        let length = self.key.open_in_place(nonce(attempt, last), Aad::empty(), &mut bytes).ok()?.len();
        bytes.truncate(length);
        Some(bytes)
    }

    pub(super) fn encrypt_template(&self, attempt: u32, number: u64, template: &[u8]) -> Option<Vec<u8>> {
        self.encrypt(attempt, number | TEMPLATE_BIT, template)
    }

    pub(super) fn decrypt_template(&self, attempt: u32, number: u64, encrypted: &[u8]) -> Option<Vec<u8>> {
        self.decrypt(attempt, number | TEMPLATE_BIT, encrypted)
    }
}

/// Unique for a key, because an attempt has one link, on which numbers only rise.
fn nonce(attempt: u32, last: u64) -> Nonce {
    let mut bytes = [0; NONCE_LEN];
    bytes[..4].copy_from_slice(&attempt.to_be_bytes());
    bytes[4..].copy_from_slice(&last.to_be_bytes());
    Nonce::assume_unique_for_key(bytes)
}
