//! The user as which applications log in to the sentinels of `vedette init` and of the chart.

use crate::base::config::Secret;
use sha2::{Digest, Sha256};

pub(super) const NAME: &str = "app";
/// Under `secrets/`. No daemon reads it.
pub(super) const PASSWORD_FILE: &str = "sentinel-app.pass";
/// What Sentinel client libraries send. `@connection` alone would allow CLIENT KILL and CLIENT PAUSE.
const RULES: &str = "&* +@connection -@dangerous +@pubsub -publish +role +info +sentinel|get-master-addr-by-name \
    +sentinel|get-primary-addr-by-name +sentinel|master +sentinel|primary +sentinel|masters +sentinel|primaries \
    +sentinel|replicas +sentinel|slaves +sentinel|sentinels +sentinel|ckquorum";

/// The entry for `users`.
pub(super) fn definition(password: &Secret) -> String {
    format!("{NAME} on #{} {RULES}", hash(password))
}

pub(super) fn hash(password: &Secret) -> String {
    hex::encode(Sha256::digest(password.expose_bytes()))
}
