//! The certificates of the old servers, which the new daemons keep.

use super::BY_HAND;
use super::redis_conf::RedisConf;
use super::sentinel_conf::SentinelConf;
use crate::base::config::tls::VerifyName;
use crate::client::Failure;
use crate::deploy::check::certificates;
use crate::deploy::config_files::host;
use crate::deploy::init::topology::PlannedHost;
use crate::io::net::tls::alt_names;
use std::path::{Path, PathBuf};

/// A host of `vedette init` has one certificate with an unencrypted key, and one file of CAs.
const UNSUPPORTED: [(&str, &str); 2] = [
    ("tls-client-cert-file", "use one certificate for both directions"),
    ("tls-key-file-pass", "store the key unencrypted"),
];

pub(super) struct Certificates {
    /// The paths of the certificate and its key. `install` copies them on each host, so no key leaves its host.
    pub(super) host_files: Vec<String>,
    pub(super) ca: String,
}

impl Certificates {
    pub(super) fn read(
        redis: &RedisConf,
        sentinel: &mut SentinelConf,
        hosts: &[PlannedHost],
        verify_name: VerifyName,
    ) -> Result<Self, Failure> {
        for (key, remedy) in UNSUPPORTED {
            let in_sentinel = sentinel.has_line(key).then_some(&sentinel.path);
            if let Some(file) = redis.text.get(key).map(|_| &redis.path).or(in_sentinel) {
                let file = file.display();
                return Err(Failure::usage(format!("{file}: {key} cannot be kept; {remedy}, or {BY_HAND}")));
            }
        }
        let path = |key: &str| {
            redis.file(key).ok_or_else(|| {
                Failure::usage(format!(
                    "{} has no {key}, although the sentinels connect with TLS; add it, or {BY_HAND}",
                    redis.path.display()
                ))
            })
        };
        let (certificate, key, ca_path) =
            (path("tls-cert-file")?, path("tls-key-file")?, path("tls-ca-cert-file")?);
        let ca = host::read(&ca_path)?;
        if let Some(other) = sentinel.take("tls-ca-cert-file").map(PathBuf::from)
            && host::read(&other)? != ca
        {
            return Err(Failure::usage(format!(
                "the sentinel trusts {} and the server {}, but a host has one file of CAs; put all into one, or \
                 {BY_HAND}",
                other.display(),
                ca_path.display()
            )));
        }
        for (name, own) in [("tls-cert-file", &certificate), ("tls-key-file", &key)] {
            if sentinel.take(name).is_some_and(|other| Path::new(&other) != own) {
                sentinel.leave_out(name, "the sentinel uses the server's certificate");
            }
        }
        check_names(&certificate, hosts, verify_name)?;
        let host_files = Vec::from([certificate, key].map(|path| path.display().to_string()));
        match host_files.iter().find(|path| path.contains(char::is_whitespace)) {
            Some(path) => Err(Failure::usage(format!("{path} has white space in its path; rename it first"))),
            None => Ok(Certificates { host_files, ca }),
        }
    }
}

/// Redis checks no names. A sentinel that rejects a master's certificate never replaces that master.
fn check_names(certificate: &Path, hosts: &[PlannedHost], verify_name: VerifyName) -> Result<(), Failure> {
    let names = alt_names(host::read(certificate)?.as_bytes());
    let is_named =
        |host: &PlannedHost| names.iter().any(|name| certificates::matches(name, host.host.as_str()));
    let (problem, mode) = match verify_name {
        _ if hosts.iter().any(is_named) => return Ok(()),
        VerifyName::Yes if names.is_empty() => ("has no subjectAltName".to_owned(), "optional"),
        VerifyName::Yes | VerifyName::Optional if !names.is_empty() => {
            (format!("is for {}, and for none of --hosts", names.join(", ").escape_debug()), "no")
        }
        _ => return Ok(()),
    };
    Err(Failure::usage(format!(
        "{} {problem}. Unlike Redis, Vedette checks the names in certificates; renew them, or add --tls-verify-name \
         {mode}",
        certificate.display()
    )))
}
