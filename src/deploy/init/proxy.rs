//! The proxies of `vedette init --proxy`.

use serde::Serialize;
use sha2::{Digest, Sha256};

/// Below the data ports, because those grow with the number of shards.
pub(in crate::deploy) const PORT: u16 = 6378;
pub(in crate::deploy) const HTTP_PORT: u16 = 26378;
/// The user as which the proxies log in to the sentinels and the data servers.
pub(super) const USER: &str = "vedette-proxy";
/// Outside `secrets/`, which the proxy's unit cannot read.
pub(in crate::deploy) const PASSWORD_FILE: &str = "proxy.pass";
/// The variables in `proxy-NAME.env` that hold a listen address.
pub(in crate::deploy) const LISTENERS: [&str; 2] = ["VEDETTE_PROXY_LISTEN", "VEDETTE_PROXY_HTTP"];

/// The templates read these fields by name.
#[derive(Serialize)]
pub(in crate::deploy) struct ProxyLayout {
    port: u16,
    http_port: u16,
    #[serde(skip)]
    pub(in crate::deploy) password: String,
}

impl ProxyLayout {
    pub(in crate::deploy) fn new(password: String) -> Self {
        ProxyLayout { port: PORT, http_port: HTTP_PORT, password }
    }

    pub(super) fn password_hash(&self) -> String {
        hex::encode(Sha256::digest(&self.password))
    }
}

pub(in crate::deploy) fn unit(name: &str) -> String {
    format!("vedette-proxy@{name}")
}

pub(in crate::deploy) fn options_file(name: &str) -> String {
    format!("proxy-{name}.env")
}
