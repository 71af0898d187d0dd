//! A lossless mapping between bytes and strings, for passwords and files that need not be UTF-8.
//!
//! UTF-8 maps to itself, so ordinary values are stored and compared as before. Any other byte `b` maps to the
//! private-use character U+10FF00 + `b`. Those characters are themselves mapped byte by byte if they occur in
//! the input, so decoding always restores it.
//!
//! Sealed passwords are stored in this form, so it must not change.

use std::borrow::Cow;

const ESCAPE_BASE: u32 = 0x0010_ff00;

fn escape(byte: u8) -> char {
    char::from_u32(ESCAPE_BASE + u32::from(byte)).unwrap_or(char::REPLACEMENT_CHARACTER)
}

fn escaped_byte(character: char) -> Option<u8> {
    let offset = u32::from(character).checked_sub(ESCAPE_BASE)?;
    u8::try_from(offset).ok().filter(|byte| !byte.is_ascii())
}

pub(crate) fn encode(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        for character in chunk.valid().chars() {
            match escaped_byte(character) {
                Some(_) => text.extend(character.encode_utf8(&mut [0; 4]).bytes().map(escape)),
                None => text.push(character),
            }
        }
        text.extend(chunk.invalid().iter().copied().map(escape));
    }
    text
}

pub(crate) fn decode(text: &str) -> Cow<'_, [u8]> {
    if is_plain(text) {
        return Cow::Borrowed(text.as_bytes());
    }
    let mut bytes = Vec::with_capacity(text.len());
    for character in text.chars() {
        match escaped_byte(character) {
            Some(byte) => bytes.push(byte),
            None => bytes.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes()),
        }
    }
    Cow::Owned(bytes)
}

/// Whether `text` can be used without decoding.
pub(crate) fn is_plain(text: &str) -> bool {
    text.is_ascii() || text.chars().all(|character| escaped_byte(character).is_none())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn utf8_is_unchanged() {
        for text in ["", "secret", "schlüssel", "密码"] {
            assert_eq!(encode(text.as_bytes()), text);
            assert!(is_plain(text));
        }
    }

    #[test]
    fn any_bytes_are_restored() {
        let mut rng = crate::base::stdx::Rng::with_seed(1);
        let random = (0..500).map(|_| (0..rng.usize(..12)).map(|_| rng.u8(0x70..)).collect());
        let chosen = [(0..=255).collect(), "\u{10ffe9}".as_bytes().to_vec(), b"caf\xe9".to_vec()];
        for bytes in chosen.into_iter().chain(random) {
            let bytes: Vec<u8> = bytes;
            assert_eq!(*decode(&encode(&bytes)), *bytes);
        }
        assert_ne!(encode(b"\xe9"), encode("\u{10ffe9}".as_bytes()));
    }
}
