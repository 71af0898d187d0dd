//! `agent.yaml`: the local server that the agent guards and the sentinels that it queries.

use super::environment::{AGENT_PREFIX, Environment};
use super::yaml::Sources;
use super::{ConfigError, Origins};
use crate::base::model::Address;
use serde::Deserialize;
use std::collections::BTreeMap;
use std::path::PathBuf;

#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields, expecting = "settings, as `group: mymaster`")]
pub struct AgentConfig {
    pub group: String,
    /// Address of the server on this host.
    pub server: Address,
    /// Address of the server as known to the sentinels. Defaults to `server`.
    #[serde(default)]
    pub announced: Option<Address>,
    pub sentinels: Vec<Address>,
    #[serde(default = "lease_ms")]
    pub lease_milliseconds: u64,
    #[serde(default)]
    pub auth_user: Option<String>,
    #[serde(default)]
    pub auth_pass_file: Option<PathBuf>,
    /// Password of the sentinels (`requirepass-file` there).
    #[serde(default)]
    pub sentinel_pass_file: Option<PathBuf>,
    /// A user of the sentinels other than `default`.
    #[serde(default)]
    pub sentinel_user: Option<String>,
    /// Use TLS for the connection to the server.
    #[serde(default, with = "super::yes_no")]
    pub tls_server: bool,
    #[serde(default, with = "super::yes_no")]
    pub tls_sentinels: bool,
    #[serde(default)]
    pub tls_ca_cert_file: Option<PathBuf>,
    #[serde(default)]
    pub tls_cert_file: Option<PathBuf>,
    #[serde(default)]
    pub tls_key_file: Option<PathBuf>,
    /// Name expected in the server's certificate, instead of the dialled host.
    #[serde(default)]
    pub tls_server_name: Option<String>,
    /// Applies to both the server and the sentinels.
    #[serde(default)]
    pub tls_verify_name: super::tls::VerifyName,
    #[serde(default)]
    pub tls_sentinel_name: Option<String>,
    /// Commands renamed on the server: original name to new name.
    #[serde(default)]
    pub rename_commands: BTreeMap<String, String>,
}

fn lease_ms() -> u64 {
    2000
}

const LEASE_MS: std::ops::RangeInclusive<u64> = 200..=60_000;
const SENTINELS_MAX: usize = 64;

pub fn parse(text: &str) -> Result<AgentConfig, Vec<ConfigError>> {
    let config: AgentConfig = super::yaml::read(text, "agent.yaml")?;
    let errors = validate(&config);
    if errors.is_empty() { Ok(config) } else { Err(super::placed(text, errors)) }
}

/// Like `parse`, with the `VEDETTE_AGENT_*` variables and `${NAME}` references applied. `text` is empty if
/// there is no file.
pub fn parse_in(text: &str, environment: &Environment) -> Result<(AgentConfig, Origins), Vec<ConfigError>> {
    let mut origins = Origins::new(AGENT_PREFIX);
    let sources = Sources { environment, prefix: AGENT_PREFIX, has_references: true };
    let read = super::yaml::read_with(text, "agent.yaml", sources, &mut origins);
    let config: AgentConfig = read.map_err(|errors| origins.report(text, errors))?;
    let errors = validate(&config);
    if errors.is_empty() { Ok((config, origins)) } else { Err(origins.report(text, errors)) }
}

fn validate(config: &AgentConfig) -> Vec<ConfigError> {
    let mut errors = Vec::new();
    if config.group.is_empty() {
        errors.push(ConfigError::key("group", "is empty; give the group name that the sentinels monitor"));
    }
    if config.sentinels.is_empty() || config.sentinels.len() > SENTINELS_MAX {
        let text = format!("list every sentinel of the fleet: 1 to {SENTINELS_MAX} addresses as host:port");
        errors.push(ConfigError::key("sentinels", text));
    }
    if !LEASE_MS.contains(&config.lease_milliseconds) {
        let text = format!("must be from {} to {}", LEASE_MS.start(), LEASE_MS.end());
        errors.push(ConfigError::key("lease-milliseconds", text));
    }
    if config.auth_user.is_some() && config.auth_pass_file.is_none() {
        errors.push(ConfigError::key("auth-user", "needs a password: set auth-pass-file"));
    }
    if config.sentinel_user.is_some() && config.sentinel_pass_file.is_none() {
        errors.push(ConfigError::key("sentinel-user", "needs a password: set sentinel-pass-file"));
    }
    super::agent_tls::validate(config, &mut errors);
    super::renames::validate("rename-commands".to_owned(), &config.rename_commands, &mut errors);
    errors
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn minimal_file_parses_and_errors_name_their_key() {
        let text = "group: m\nserver: 127.0.0.1:6379\nsentinels: [\"10.0.0.1:26379\"]\n";
        let config = parse(text).unwrap();
        assert_eq!((config.lease_milliseconds, config.announced), (2000, None));
        for (text, key) in [
            ("group: ''\nserver: 127.0.0.1:6379\nsentinels: [\"h:1\"]\n", "group"),
            ("group: m\nserver: 127.0.0.1:6379\nsentinels: []\n", "sentinels"),
            (
                "group: m\nserver: 127.0.0.1:6379\nsentinels: [\"h:1\"]\nlease-milliseconds: 1\n",
                "lease-milliseconds",
            ),
            ("group: m\nserver: 127.0.0.1:6379\nsentinels: [\"h:1\"]\nauth-user: u\n", "auth-user"),
            ("group: m\nserver: 127.0.0.1:6379\nsentinels: [\"h:1\"]\ntls-server: yes\n", "tls-ca-cert-file"),
            ("group: m\nserver: 127.0.0.1:6379\nsentinels: [\"h:1\"]\ncolour: red\n", ""),
        ] {
            let errors = parse(text).unwrap_err();
            assert_eq!(errors[0].key, key, "{errors:?}");
        }
    }
}
