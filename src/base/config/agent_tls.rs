//! TLS settings of the host agent. TLS is enabled separately for the server and for the sentinels.

use super::ConfigError;
use super::agent::AgentConfig;
use super::tls::ClientFiles;
use super::tls_rules::TlsRules;

impl AgentConfig {
    /// TLS files for the connection to the server. `None` means plaintext.
    pub(crate) fn tls_to_server(&self) -> Option<ClientFiles> {
        self.tls_server.then_some(())?;
        self.files(self.tls_server_name.clone())
    }

    pub(crate) fn tls_to_sentinels(&self) -> Option<ClientFiles> {
        self.tls_sentinels.then_some(())?;
        self.files(self.tls_sentinel_name.clone())
    }

    fn files(&self, server_name: Option<String>) -> Option<ClientFiles> {
        Some(ClientFiles {
            ca: self.tls_ca_cert_file.clone()?,
            identity: self.tls_cert_file.clone().zip(self.tls_key_file.clone()),
            server_name,
            rules: TlsRules::default(),
        })
    }
}

pub(crate) fn validate(config: &AgentConfig, errors: &mut Vec<ConfigError>) {
    if config.tls_cert_file.is_some() != config.tls_key_file.is_some() {
        let text = "a certificate and its key are both required: set tls-cert-file and tls-key-file";
        errors.push(ConfigError::key("tls-cert-file", text));
    }
    if (config.tls_server || config.tls_sentinels) && config.tls_ca_cert_file.is_none() {
        let text = "TLS connections need a CA certificate to verify the other side: set tls-ca-cert-file";
        errors.push(ConfigError::key("tls-ca-cert-file", text));
    }
}
