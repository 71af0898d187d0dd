//! The HTTP client for an S3 service with `AWS_CA_BUNDLE`. The library's own refuses certificates that every other
//! connection of Vedette accepts, such as a self-signed one, and takes no other verifier.

use crate::io::net::tls::https_client;
use object_store::client::{HttpClient, HttpConnector};
use object_store::{ClientConfigKey as Key, ClientOptions};
use reqwest::{ClientBuilder, NoProxy, Proxy};
use std::error::Error;
use std::time::Duration;

type SetDuration = fn(ClientBuilder, Duration) -> ClientBuilder;

const DURATIONS: [(Key, SetDuration); 4] = [
    (Key::Timeout, ClientBuilder::timeout),
    (Key::ConnectTimeout, ClientBuilder::connect_timeout),
    (Key::ReadTimeout, ClientBuilder::read_timeout),
    (Key::PoolIdleTimeout, ClientBuilder::pool_idle_timeout),
];

#[derive(Debug)]
pub(super) struct PrivateCaConnector {
    pub(super) pem: String,
}

impl PrivateCaConnector {
    fn client(&self, options: &ClientOptions) -> Result<reqwest::Client, Box<dyn Error + Send + Sync>> {
        let value = |key| options.get_config_value(&key);
        // The library's spellings of a boolean.
        let is_on =
            |key| value(key).is_some_and(|it| ["1", "true", "on", "yes", "y"].contains(&&*it.to_lowercase()));
        let system_roots = if is_on(Key::NoSystemCertificates) {
            Vec::new()
        } else {
            rustls_native_certs::load_native_certs().certs
        };
        let pem = format!("{}\n{}", self.pem, value(Key::ProxyCaCertificate).unwrap_or_default());
        let mut builder = ClientBuilder::new()
            .https_only(!is_on(Key::AllowHttp))
            .user_agent(value(Key::UserAgent).unwrap_or_else(|| "vedette".to_owned()));
        builder = match is_on(Key::AllowInvalidCertificates) {
            true => builder.tls_danger_accept_invalid_certs(true),
            false => builder.tls_backend_preconfigured(https_client(pem.as_bytes(), system_roots)?),
        };
        for (key, set) in DURATIONS {
            if let Some(text) = value(key) {
                builder = set(builder, humantime::parse_duration(&text)?);
            }
        }
        if let Some(url) = value(Key::ProxyUrl) {
            let excluded = value(Key::ProxyExcludes).and_then(|hosts| NoProxy::from_string(&hosts));
            builder = builder.proxy(Proxy::all(url)?.no_proxy(excluded));
        }
        Ok(builder.build()?)
    }
}

impl HttpConnector for PrivateCaConnector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        let client =
            self.client(options).map_err(|source| object_store::Error::Generic { store: "S3", source })?;
        Ok(HttpClient::new(client))
    }
}
