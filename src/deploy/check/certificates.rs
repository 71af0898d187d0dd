//! Checks certificates and keys. The check opens no connections, so it inspects only this daemon's own
//! certificate: those of peers and data servers are usually issued the same way.

use super::network;
use super::report::Report;
use crate::base::config::bind::Bind;
use crate::base::config::sentinel::SentinelConfig;
use crate::base::config::tls::{AuthClients, ClientFiles, ServerFiles, VerifyName};
use crate::base::model::TlsFault;
use crate::io::net::tls::{
    HandshakeFailure, UNSUPPORTED_ALGORITHM, alt_names, common_name_only, dates, failed_handshake,
};
use crate::io::process::clock;
use crate::io::secrets::tls_files::{self, TlsClientFiles, TlsServerFiles};
use slog::Logger;
use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;

const DAY_MS: u64 = 24 * 3600 * 1000;
const EXPIRY_WARNING_DAYS: u64 = 30;
/// Each name may need a DNS query.
const NAMES_RESOLVED_MAX: usize = 16;

/// Loads the files as a start would, which also compares each key with its certificate.
pub(super) fn check_loading(
    report: &mut Report,
    serving: Option<(ServerFiles, AuthClients)>,
    dialling: impl IntoIterator<Item = ClientFiles>,
) {
    let quiet = Logger::root(slog::Discard, slog::o!());
    let serving =
        serving.and_then(|(files, clients)| TlsServerFiles::start(files, clients, None, &quiet).err());
    let mut dialling = dialling.into_iter().filter_map(|files| TlsClientFiles::start(files, &quiet).err());
    if let Some(why) = serving.or_else(|| dialling.next()) {
        report.error("", why);
    }
}

/// Warns if a daemon with the same files could not connect to this one. It is no error, because the others may
/// have certificates of another CA.
pub(super) fn check_handshake(
    report: &mut Report,
    serving: Option<ServerFiles>,
    clients: AuthClients,
    to_peers: Option<ClientFiles>,
) {
    let Some(serving) = serving else { return };
    let connects_to_peers = to_peers.is_some();
    // Otherwise the CA is that of the clients, and only shows whether the algorithms of its certificates work.
    let as_client = |ca| ClientFiles { ca, identity: None, server_name: None, rules: serving.rules.clone() };
    let Some(dialling) = to_peers.or_else(|| serving.ca.clone().map(as_client)) else { return };
    let pems = (tls_files::server_pems(&serving, clients, None), tls_files::client_pems(&dialling));
    let (Ok(server), Ok(client)) = pems else { return };
    let shown = serving.certificate.display();
    let message = match failed_handshake(&server, &client) {
        Some(HandshakeFailure::UnsupportedAlgorithm) => {
            format!("the certificate in {shown} {UNSUPPORTED_ALGORITHM}")
        }
        // `check_expiry` reports an expired one.
        Some(HandshakeFailure::Fault(fault)) if connects_to_peers && fault != TlsFault::Expired => {
            format!("a TLS handshake of this daemon with itself fails for {shown}: {fault}")
        }
        _ => return,
    };
    report.warning("tls-cert-file", message);
}

/// A daemon starts with an expired certificate, so that is an error only if it cannot work without TLS.
pub(super) fn check_expiry(report: &mut Report, key: &str, path: Option<&Path>, is_required: bool) {
    let Some(path) = path else { return };
    let Some(end_ms) = tls_files::read(key, path).ok().and_then(|pem| dates::first_end_ms(&pem)) else {
        return;
    };
    let left_ms = end_ms.saturating_sub(clock::now().wall.as_millis());
    let (shown, remedy) = (path.display(), "renew it, for example with `vedette certs`");
    let expired = format!("the certificate in {shown} has expired, so TLS connections fail; {remedy}");
    match left_ms {
        0 if is_required => report.error(key, expired),
        0 => report.warning(key, expired),
        _ if left_ms < EXPIRY_WARNING_DAYS * DAY_MS => {
            let days = left_ms / DAY_MS;
            report.warning(key, format!("the certificate in {shown} expires in {days} days; {remedy}"));
        }
        _ => {}
    }
}

/// Warns if the certificate does not name `expected` or, without that, any address of this host. It is not an
/// error, because the settings of the other side decide whether names are verified.
pub(super) fn check_name(report: &mut Report, path: Option<&Path>, expected: Option<&str>, bind: &Bind) {
    let Some(path) = path else { return };
    let names = alt_names(&tls_files::read("tls-cert-file", path).unwrap_or_default());
    let is_ours = |address: SocketAddr| {
        !network::is_foreign(address) && (bind.is_loopback() || !address.ip().is_loopback())
    };
    let is_named = match expected {
        Some(host) => names.iter().any(|name| matches(name, host)),
        None => {
            names.len() > NAMES_RESOLVED_MAX
                || names
                    .iter()
                    .any(|name| name.starts_with('*') || network::resolve(name).is_some_and(is_ours))
        }
    };
    if !is_named && !names.is_empty() {
        let message = format!(
            "the certificate in {} is for {}, not for {}, so clients that verify names refuse it; install \
             this host's certificate",
            path.display(),
            names.join(", ").escape_debug(),
            expected.unwrap_or("an address of this host")
        );
        report.warning("tls-cert-file", message);
    }
}

/// Whether a name in a certificate covers `host`. A wildcard stands for one label.
pub(in crate::deploy) fn matches(name: &str, host: &str) -> bool {
    if let Ok(ip) = host.parse::<IpAddr>() {
        return name.parse::<IpAddr>().is_ok_and(|named| named == ip);
    }
    let host = host.trim_end_matches('.');
    match name.strip_prefix("*.") {
        Some(domain) => host.split_once('.').is_some_and(|(_, rest)| rest.eq_ignore_ascii_case(domain)),
        None => name.eq_ignore_ascii_case(host),
    }
}

/// Notes about a sentinel's certificates that have no subjectAltName.
pub(super) fn notes(config: &SentinelConfig) -> Vec<String> {
    if config.tls_verify_name != VerifyName::Yes {
        return Vec::new();
    }
    // If the file has no groups, check the settings that groups added at run time would use.
    let names = config
        .masters
        .iter()
        .map(|master| master.name.as_str())
        .chain(config.masters.is_empty().then_some(""));
    let dialled = names.filter_map(|name| config.tls_to_group(name)).chain(config.tls_to_peers());
    let by_host = dialled.filter(|files| files.server_name.is_none());
    let own: BTreeSet<_> = by_host.filter_map(|files| Some(files.identity?.0)).collect();
    let notes = own.into_iter().filter_map(|path| {
        let name = common_name_only(&tls_files::read("tls-cert-file", &path).ok()?)?;
        Some(format!(
            "tls-cert-file: {} has only the common name {name:?}. A data server or peer with such a certificate is refused: {}",
            path.display(),
            TlsFault::NoAltName
        ))
    });
    notes.collect()
}
