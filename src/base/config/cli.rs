//! `cli.yaml`: the default connection options of operator commands on this host.

use super::ConfigError;
use super::tls::VerifyName;
use crate::base::model::Address;
use serde::Deserialize;
use std::path::PathBuf;

#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields, expecting = "settings, as `sentinels: [HOST:PORT]`")]
pub struct CliConfig {
    /// The other keys apply only to these sentinels and to the data servers that they monitor.
    pub sentinels: Vec<Address>,
    #[serde(default)]
    pub user: Option<String>,
    #[serde(default)]
    pub password_file: Option<PathBuf>,
    /// Applies to the sentinels and to the data servers.
    #[serde(default, with = "super::yes_no")]
    pub tls: bool,
    #[serde(default)]
    pub cacert: Option<PathBuf>,
    #[serde(default)]
    pub cert: Option<PathBuf>,
    #[serde(default)]
    pub key: Option<PathBuf>,
    #[serde(default)]
    pub tls_verify_name: Option<VerifyName>,
    #[serde(default)]
    pub server_user: Option<String>,
    #[serde(default)]
    pub server_password_file: Option<PathBuf>,
}

impl CliConfig {
    pub fn parse(text: &str) -> Result<Self, Vec<ConfigError>> {
        let config: CliConfig = super::yaml::read(text, "cli.yaml")?;
        let checks = [
            (config.sentinels.is_empty(), "sentinels", "list at least one sentinel as host:port"),
            (config.tls && config.cacert.is_none(), "tls", "needs the CA certificate: set cacert"),
            (config.cert.is_some() && config.key.is_none(), "cert", "needs its private key: set key"),
            (config.key.is_some() && config.cert.is_none(), "key", "needs its certificate: set cert"),
        ];
        let failed = checks.into_iter().filter(|(has_failed, ..)| *has_failed);
        let errors: Vec<_> = failed.map(|(_, key, text)| ConfigError::key(key, text)).collect();
        if errors.is_empty() { Ok(config) } else { Err(super::placed(text, errors)) }
    }
}
