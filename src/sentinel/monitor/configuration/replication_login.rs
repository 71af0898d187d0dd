//! Whether a stock server could log in to another as a replica. It cannot be asked to try, so its settings are compared
//! with the other's users.

use super::ServerConfiguration;
use crate::base::session::acl::user::hash;
use crate::sentinel::monitor::readiness::Proof;

pub(super) const PASSWORD: &str = "masterauth";
/// What the readiness checks read from a stock server.
pub(super) const SETTINGS: [&str; 3] = [PASSWORD, "masteruser", "min-replicas-to-write"];

/// The form in which ACL LIST shows a password, so that the password itself is not kept. Empty for none.
pub(super) fn password_rule(password: &[u8]) -> String {
    if password.is_empty() { String::new() } else { format!("#{}", hex::encode(hash(password))) }
}

pub(crate) fn compare(source: &ServerConfiguration, target: &ServerConfiguration) -> Proof<String> {
    let Some((settings, users)) = source.settings.confirmed_with(&target.users) else {
        return Proof::Unknown;
    };
    let (Some(password), Some(name)) = (settings.get(PASSWORD), settings.get("masteruser")) else {
        return Proof::Unknown;
    };
    let given = |text| Some(text).filter(|text: &&str| !text.is_empty());
    match users.replication_refusal(given(name), given(password)) {
        Some(reason) => Proof::Broken(reason.to_owned()),
        None => Proof::Proven,
    }
}
