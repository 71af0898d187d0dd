//! Whether a stock server could log in to another as a replica. It cannot be asked to try, so its settings are compared
//! with the other's users.

use super::ServerConfiguration;
use super::settings::Settings;
use crate::base::session::acl::user::hash;
use crate::sentinel::monitor::readiness::Proof;

pub(super) const PASSWORD: &str = "masterauth";
pub(super) const CERTIFICATE_USER: &str = "tls-auth-clients-user";
/// What the readiness checks read from a stock server.
pub(super) const SETTINGS: [&str; 4] = [PASSWORD, "masteruser", "min-replicas-to-write", CERTIFICATE_USER];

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
    // The replica's certificate may name its user, and the sentinels cannot read that certificate.
    let takes_certificates = |it: &Settings| it.get(CERTIFICATE_USER).is_some_and(|field| field != "off");
    if password.is_empty() && target.settings.latest().is_none_or(takes_certificates) {
        return Proof::Unknown;
    }
    let given = |text| Some(text).filter(|text: &&str| !text.is_empty());
    match users.replication_refusal(given(name), given(password)) {
        Some(reason) => Proof::Broken(reason.to_owned()),
        None => Proof::Proven,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::resp::Reply;
    use crate::base::session::acl::digests::Users;
    use crate::base::stdx::time::Instant;

    #[test]
    fn a_replica_without_a_password_may_log_in_with_its_certificate() {
        for (field, is_broken) in [("off", true), ("CN", false)] {
            let words = [PASSWORD, "", "masteruser", "", CERTIFICATE_USER, field];
            let items = words.map(|word| Reply::Bulk(word.into()));
            let mut server = ServerConfiguration::default();
            for now in [1, 2].map(Instant::from_millis) {
                server.settings.record(now, 0, || Settings::parse(&SETTINGS.map(String::from), &items));
                server.users.record(now, 0, || Users::parse(["user default on #1 +@all"].iter()));
            }
            assert_eq!(matches!(compare(&server, &server), Proof::Broken(_)), is_broken);
        }
    }
}
