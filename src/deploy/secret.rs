//! Generates passwords and cluster secrets.

use crate::client::Failure;

/// Hex needs no quoting in URLs, shells or configuration files.
pub(super) fn random_secret() -> Result<String, Failure> {
    let mut bytes = [0; 32];
    getrandom::fill(&mut bytes)
        .map_err(|error| Failure::new(format!("cannot generate a secret: {error}")))?;
    Ok(hex::encode(bytes))
}
