//! Identifiers and positions. An *epoch* counts failovers, a *term* elections, an *offset* replication stream
//! bytes, and an *index* log entries.

use serde::{Deserialize, Serialize};

/// Counts failovers of one group; assigned by the Raft log and only grows. 0: never supervised.
pub(crate) type Epoch = u64;

/// The largest epoch that a data server accepts. It is exact as a JSON number and a RESP integer, and too
/// large for a log to reach by counting.
pub(crate) const EPOCH_MAX: Epoch = 1 << 53;
/// Bytes ever produced in a replication stream.
pub type Offset = u64;
/// A voter of the fleet; unique, never 0.
pub type NodeId = u64;

macro_rules! hex_id {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        pub struct $name(String);

        impl $name {
            /// Generates 40 random hex digits.
            pub fn random(rng: &mut fastrand::Rng) -> Self {
                Self((0..40).map(|_| char::from_digit(rng.u32(0..16), 16).unwrap_or('0')).collect())
            }

            /// Accepts 1 to 64 printable characters, because other server implementations use their own
            /// formats.
            pub fn parse(text: &str) -> Option<Self> {
                let fits = !text.is_empty() && text.len() <= 64;
                (fits && text.bytes().all(|b| b.is_ascii_graphic())).then(|| Self(text.to_owned()))
            }

            pub fn as_str(&self) -> &str {
                &self.0
            }
        }

        impl std::fmt::Display for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str(&self.0)
            }
        }

        impl std::fmt::Debug for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str(&self.0)
            }
        }
    };
}

hex_id! {
    /// Identifies one run of a process. It changes on restart.
    RunId
}
hex_id! {
    /// A replication ID. A promoted replica generates a new one and remembers the previous one.
    ReplId
}

impl RunId {
    /// Stands for a process that has ended without being seen. No running process has this ID.
    pub(crate) fn unknown() -> Self {
        Self("0".repeat(40))
    }
}

/// A random uuid, version 4, which identifies a bundled server at any address.
pub(crate) fn node_uuid(rng: &mut fastrand::Rng) -> String {
    let bits = (rng.u128(..) & !(0xf << 76) & !(0b11 << 62)) | (4 << 76) | (0b10 << 62);
    let hex = format!("{bits:032x}");
    format!("{}-{}-{}-{}-{}", &hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..])
}

/// Identifies a group across installations, where its name and its addresses do not: 32 lowercase hex digits.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct GroupId(String);

impl GroupId {
    pub fn from_bytes(bytes: [u8; 16]) -> Self {
        Self(format!("{:032x}", u128::from_be_bytes(bytes)))
    }

    pub fn parse(text: &str) -> Option<Self> {
        let valid = text.len() == 32 && text.bytes().all(|b| b.is_ascii_hexdigit());
        valid.then(|| Self(text.to_ascii_lowercase()))
    }

    pub(crate) fn as_str(&self) -> &str {
        &self.0
    }
}

impl std::fmt::Display for GroupId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}
