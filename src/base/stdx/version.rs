//! Reads the version of a JSON document without depending on the rest of its structure, which a newer
//! version is free to change.

use serde::Deserialize;

/// The top-level `version` number. `None` if there is none, or if the bytes are not valid JSON.
pub(crate) fn of_json(bytes: &[u8]) -> Option<u64> {
    #[derive(Deserialize)]
    struct Header {
        version: u64,
    }
    serde_json::from_slice::<Header>(bytes).ok().map(|header| header.version)
}
