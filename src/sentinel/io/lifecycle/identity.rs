//! The sentinel ID that clients see: 40 hex digits derived from the data directory's UUID, so it survives
//! restarts. Peers also use a separate number for each run of the process.

use sha2::{Digest, Sha256};

const DIGITS: usize = 40;

pub(crate) fn my_id(uuid: &str) -> String {
    let digest = Sha256::new().chain_update(b"vedette sentinel ").chain_update(uuid.as_bytes()).finalize();
    hex::encode(&digest[..DIGITS / 2])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn id_is_stable_and_has_40_hex_digits() {
        let id = my_id("0123");
        assert_eq!(id, my_id("0123"));
        assert_ne!(id, my_id("0124"));
        assert!(id.len() == 40 && id.bytes().all(|b| b.is_ascii_hexdigit()));
    }
}
