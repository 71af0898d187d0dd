//! Checks a new host whose files may be older than a step of a rotation. It is refused if it would accept what the
//! fleet has revoked. If it only lacks what the fleet already uses, that is a warning.

use super::certificates::CA;
use super::fleet::{Fleet, Kind};
use super::host::Host;
use super::passwords;
use super::scope::{Scope, Subject};
use crate::base::model::rotation::RotationInfo;
use crate::client::data::access::ServerAccessOptions;
use crate::client::progress::warn;
use crate::client::{Failure, SentinelOptions};
use crate::io::net::tls::chain::CaBundle;
use std::path::Path;

pub(in crate::deploy) fn check(config_dir: &Path, to: &SentinelOptions) -> Result<(), Failure> {
    let (host, fleet) = (Host::open(config_dir)?, Fleet::new(to, &ServerAccessOptions::default())?);
    let scope = Scope { subject: Subject::DataPassword, data_passwords: passwords::data_fingerprints(&host) };
    let survey = fleet.survey(&fleet.members()?, &scope);
    let [servers, sentinels]: [Vec<&RotationInfo>; 2] = [Kind::Server, Kind::Sentinel].map(|kind| {
        survey.daemons.iter().filter(|daemon| daemon.kind == kind).map(|daemon| &daemon.info).collect()
    });
    let mut revoked = Vec::new();
    for (file, daemons) in [("secrets/data.extra", &servers), ("secrets/sentinel.extra", &sentinels)] {
        let accepted =
            daemons.iter().map(|info| [info.passwords.clone(), info.extra_passwords.clone()].concat());
        if has_revoked(&passwords::fingerprints_in(&host, file), &Vec::from_iter(accepted)) {
            revoked.push(format!("a password in {file}"));
        }
    }
    let files = host.daemon_files()?;
    let configs = || files.iter().filter(|(name, _)| host.sentinels.contains(name)).map(|(_, config)| config);
    let settings = |key: &str| Vec::from_iter(configs().filter_map(|config| config.get(key)));
    if settings("tls-ca-cert-file").iter().any(|path| path.ends_with(CA))
        && let Some(own) = CaBundle::from_pem(host.read(CA).unwrap_or_default().as_bytes())
        && has_revoked(
            &own.fingerprints(),
            &Vec::from_iter(sentinels.iter().map(|info| info.trusted_cas.clone())),
        )
    {
        revoked.push(format!("a CA in {CA}"));
    }
    if configs().any(|config| config.is_on("tls-allow-plaintext"))
        && !sentinels.is_empty()
        && !sentinels.iter().any(|info| info.accepts_plaintext)
    {
        revoked.push("plaintext".to_owned());
    }
    let mut missing = Vec::new();
    for (name, daemons) in [("data", &servers), ("sentinel", &sentinels)] {
        let own = ["pass", "extra"]
            .map(|kind| passwords::fingerprints_in(&host, &format!("secrets/{name}.{kind}")))
            .concat();
        let knows = |list: &[String]| list.iter().any(|password| own.contains(password));
        // The new password is listed last. A daemon that has missed a step must not block its own replacement.
        let is_ahead = |info: &&RotationInfo| {
            let Some((new, earlier)) = info.extra_passwords.split_last() else { return false };
            knows(earlier) && !own.contains(new) && !knows(&info.passwords)
        };
        if daemons.iter().any(is_ahead) {
            missing.push(format!("the new {name} password"));
        }
    }
    if settings("tls-port").is_empty() && sentinels.iter().any(|info| info.connects_with_tls) {
        missing.push("TLS".to_owned());
    }
    let remedy =
        "Its folder is older than the last rotation; write it again with `vedette host add` or `replace`";
    if !revoked.is_empty() {
        return Err(Failure::new(format!(
            "this host would accept what the fleet no longer accepts: {}. {remedy}",
            revoked.join(", ")
        )));
    }
    if !missing.is_empty() {
        warn(&format!("this host will refuse what the fleet already uses: {}. {remedy}", missing.join(", ")));
    }
    Ok(())
}

/// Whether no daemon accepts one of `own`. An empty list means that the daemon does not report what it accepts.
fn has_revoked(own: &[String], accepted: &[Vec<String>]) -> bool {
    !accepted.is_empty()
        && own.iter().any(|one| accepted.iter().all(|list| !list.is_empty() && !list.contains(one)))
}
