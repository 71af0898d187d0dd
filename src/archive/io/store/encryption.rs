//! Optional encryption of objects in the age format. Writing needs only public keys.
//!
//! Errors never quote a key, because a secret key may have been given by mistake.

use age::stream::{StreamReader, StreamWriter};
use std::io::{self, BufReader, Chain, Cursor, Read, Write};
use std::sync::Arc;

const MAGIC: &[u8] = b"age-encryption.org/";

/// The public keys to encrypt to. Without any, objects are not encrypted.
#[derive(Clone, Default)]
pub(crate) struct Recipients {
    keys: Vec<Arc<dyn age::Recipient + Send + Sync>>,
    /// The same keys as text, one per line.
    lines: String,
    fingerprint: u16,
}

impl Recipients {
    #[expect(deprecated, reason = "`age-keygen` creates X25519 keys by default")]
    pub(crate) fn add(&mut self, key: &str) -> Result<(), &'static str> {
        if let Ok(key) = key.parse::<age::x25519::Recipient>() {
            self.keys.push(Arc::new(key));
        } else if let Ok(key) = key.parse::<age::pq::Recipient>() {
            self.keys.push(Arc::new(key));
        } else if key.starts_with("AGE-SECRET-KEY-") {
            return Err("this is a secret key; give its public key, which `age-keygen -y FILE` prints");
        } else {
            return Err("this is not an age public key (age1...); create one with `age-keygen -o FILE`");
        }
        if self.encryptor().is_err() {
            self.keys.pop();
            return Err("age cannot encrypt to this key; post-quantum and classic keys cannot be mixed");
        }
        self.lines.extend([key, "\n"]);
        let hash = twox_hash::XxHash3_64::oneshot(key.as_bytes());
        self.fingerprint = self.fingerprint.wrapping_add(hash as u16);
        Ok(())
    }

    /// Identifies the keys, in any order. 0 without encryption.
    pub(crate) fn fingerprint(&self) -> u16 {
        self.fingerprint
    }

    pub(crate) fn to_lines(&self) -> String {
        self.lines.clone()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    pub(crate) fn encrypt<W: Write>(&self, output: W) -> io::Result<Encrypting<W>> {
        if self.is_empty() {
            return Ok(Encrypting::Plain(output));
        }
        Ok(Encrypting::Age(self.encryptor().map_err(io::Error::other)?.wrap_output(output)?))
    }

    fn encryptor(&self) -> Result<age::Encryptor, age::EncryptError> {
        age::Encryptor::with_recipients(self.keys.iter().map(|key| &**key as &dyn age::Recipient))
    }
}

pub(crate) enum Encrypting<W: Write> {
    Plain(W),
    Age(StreamWriter<W>),
}

impl<W: Write> Encrypting<W> {
    /// Writes the last chunk, without which the object cannot be decrypted.
    pub(crate) fn finish(self) -> io::Result<W> {
        match self {
            Encrypting::Plain(output) => Ok(output),
            Encrypting::Age(output) => output.finish(),
        }
    }
}

impl<W: Write> Write for Encrypting<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Encrypting::Plain(output) => output.write(bytes),
            Encrypting::Age(output) => output.write(bytes),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        match self {
            Encrypting::Plain(output) => output.flush(),
            Encrypting::Age(output) => output.flush(),
        }
    }
}

/// The secret keys to decrypt with.
#[derive(Clone, Default)]
pub(crate) struct Identities {
    keys: Vec<Arc<dyn age::Identity + Send + Sync>>,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum DecryptError {
    #[error("it is encrypted; give the secret key with --identity-file")]
    NoIdentity,
    #[error("it is encrypted to another key; add that secret key to the file given with --identity-file")]
    WrongIdentity,
    #[error(transparent)]
    Io(#[from] io::Error),
}

impl From<age::DecryptError> for DecryptError {
    fn from(error: age::DecryptError) -> DecryptError {
        match error {
            age::DecryptError::NoMatchingKeys => DecryptError::WrongIdentity,
            age::DecryptError::Io(error) => DecryptError::Io(error),
            _ => io::Error::new(io::ErrorKind::InvalidData, "the age header is not valid").into(),
        }
    }
}

impl Identities {
    pub(crate) fn add(&mut self, key: &str) -> Result<(), &'static str> {
        if let Ok(key) = key.parse::<age::x25519::Identity>() {
            self.keys.push(Arc::new(key));
        } else if let Ok(key) = key.parse::<age::pq::Identity>() {
            self.keys.push(Arc::new(key));
        } else {
            return Err(
                "this is not an age secret key (AGE-SECRET-KEY-...); give the file that age-keygen wrote",
            );
        }
        Ok(())
    }

    /// Passes an unencrypted object through, because encryption can be turned on for an existing archive.
    pub(crate) fn decrypt<R: Read>(&self, mut input: R) -> Result<Decrypting<R>, DecryptError> {
        let mut start = Vec::new();
        input.by_ref().take(MAGIC.len() as u64).read_to_end(&mut start)?;
        let is_encrypted = start == MAGIC;
        let input = Cursor::new(start).chain(input);
        if !is_encrypted {
            return Ok(Decrypting::Plain(input));
        }
        if self.keys.is_empty() {
            return Err(DecryptError::NoIdentity);
        }
        let keys = self.keys.iter().map(|key| &**key as &dyn age::Identity);
        Ok(Decrypting::Age(Box::new(age::Decryptor::new_buffered(BufReader::new(input))?.decrypt(keys)?)))
    }
}

/// The input with its first bytes put back.
type Rewound<R> = Chain<Cursor<Vec<u8>>, R>;

pub(crate) enum Decrypting<R> {
    Plain(Rewound<R>),
    Age(Box<StreamReader<BufReader<Rewound<R>>>>),
}

impl<R: Read> Read for Decrypting<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match self {
            Decrypting::Plain(input) => input.read(buffer),
            Decrypting::Age(input) => input.read(buffer),
        }
    }
}
