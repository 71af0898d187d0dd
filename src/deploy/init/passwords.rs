//! The passwords of a fleet: those that the operator gives, and random ones for the rest.

use crate::base::config::Secret;
use crate::client::Failure;
use crate::deploy::app_user;
use crate::deploy::secret::{random_secret, read_password};
use crate::sentinel::io::peer_link;
use std::collections::BTreeMap;
use std::path::PathBuf;

const CLUSTER_SECRET: &str = "cluster.secret";
pub(super) const DATA: &str = "data.pass";
pub(super) const SENTINEL: &str = "sentinel.pass";
const HTTP_ADMIN: &str = "http-admin.pass";
const HTTP_METRICS: &str = "http-metrics.pass";
/// Files under `secrets/`, each with its option. Each has the same value on every host.
const FILES: [(&str, &str); 6] = [
    (DATA, "--data-password-file"),
    (SENTINEL, "--sentinel-password-file"),
    (app_user::PASSWORD_FILE, "--sentinel-app-password-file"),
    (HTTP_ADMIN, "--http-admin-password-file"),
    (HTTP_METRICS, "--http-metrics-password-file"),
    (CLUSTER_SECRET, "--cluster-secret-file"),
];
/// Whoever has the first password of a pair would otherwise have the rights of the second.
const DISTINCT: [(&str, &str); 5] = [
    (app_user::PASSWORD_FILE, SENTINEL),
    (HTTP_METRICS, HTTP_ADMIN),
    (DATA, CLUSTER_SECRET),
    (app_user::PASSWORD_FILE, CLUSTER_SECRET),
    (HTTP_METRICS, CLUSTER_SECRET),
];

#[derive(clap::Args, Debug)]
pub(super) struct PasswordOptions {
    /// File with the password of the data servers [default: a random one]
    #[arg(long, value_name = "FILE")]
    data_password_file: Option<PathBuf>,
    /// File with the password of the sentinels' default user, which grants every command [default: a random one]
    #[arg(long, value_name = "FILE")]
    sentinel_password_file: Option<PathBuf>,
    /// File with the password of the sentinels' user `app`, which can only look up servers [default: a random one]
    #[arg(long, value_name = "FILE")]
    sentinel_app_password_file: Option<PathBuf>,
    /// File with the password of the HTTP user `admin` [default: a random one]
    #[arg(long, value_name = "FILE")]
    http_admin_password_file: Option<PathBuf>,
    /// File with the password of the HTTP user `metrics` [default: a random one]
    #[arg(long, value_name = "FILE")]
    http_metrics_password_file: Option<PathBuf>,
    /// File with the secret of at least 16 bytes with which the sentinels authenticate each other [default: a random one]
    #[arg(long, value_name = "FILE")]
    cluster_secret_file: Option<PathBuf>,
}

/// By the name of their file under `secrets/`.
pub(super) type Passwords = BTreeMap<&'static str, Secret>;

impl PasswordOptions {
    /// Only the passwords that were given.
    pub(super) fn read(&self) -> Result<Passwords, Failure> {
        let paths = [
            (DATA, &self.data_password_file),
            (SENTINEL, &self.sentinel_password_file),
            (app_user::PASSWORD_FILE, &self.sentinel_app_password_file),
            (HTTP_ADMIN, &self.http_admin_password_file),
            (HTTP_METRICS, &self.http_metrics_password_file),
            (CLUSTER_SECRET, &self.cluster_secret_file),
        ];
        let mut passwords = Passwords::new();
        for (name, path) in paths {
            let Some(path) = path else { continue };
            let password = read_password(path)
                .map_err(|failure| Failure::usage(format!("{}: {}", option_of(name), failure.message)))?;
            passwords.insert(name, password);
        }
        check(&passwords)?;
        Ok(passwords)
    }
}

pub(super) fn option_of(file: &str) -> &'static str {
    FILES.iter().find(|(name, _)| *name == file).map_or("", |(_, option)| option)
}

/// Adds a random password for each that was not given.
pub(super) fn complete(given: &Passwords) -> Result<Passwords, Failure> {
    let password = |name| given.get(name).cloned().map_or_else(|| random_secret().map(Secret::new), Ok);
    FILES.into_iter().map(|(name, _)| Ok((name, password(name)?))).collect()
}

pub(super) fn check(passwords: &Passwords) -> Result<(), Failure> {
    if let Some(Err(error)) =
        passwords.get(CLUSTER_SECRET).map(|it| peer_link::Secret::new(&it.expose_bytes()))
    {
        return Err(Failure::usage(format!("{}: {error}", option_of(CLUSTER_SECRET))));
    }
    let is_shared = |(one, other): &(&str, &str)| {
        passwords.get(one).is_some_and(|password| passwords.get(other) == Some(password))
    };
    match DISTINCT.into_iter().find(is_shared) {
        Some((weaker, stronger)) => Err(Failure::usage(format!(
            "{} and {} have the same password, so users of the first would get the rights of the second; omit one \
             to get a random password",
            option_of(weaker),
            option_of(stronger)
        ))),
        None => Ok(()),
    }
}
