//! Deprecated aliases for public items that were moved or renamed after their release.

#![allow(deprecated)]

#[deprecated = "moved to `io::net::cooperative_yield`"]
pub mod courtesy {
    pub use crate::io::net::cooperative_yield::{Yielder as Courtesy, lower_priority};
}

pub(super) mod in_client {
    #[deprecated = "use the name that this alias refers to"]
    pub use crate::io::net::client::ClientError as Trouble;
}

pub(super) mod in_dial {
    #[deprecated = "use the name that this alias refers to"]
    pub use crate::io::net::dial::Dialer as Ways;
}

pub(super) mod in_http {
    #[deprecated = "use the name that this alias refers to"]
    pub use crate::io::net::http::{ACTION_REQUESTS_MAX as ASKS_MAX, ActionRequest as Ask, HttpAuth as Door};
}

pub(super) mod in_http_access {
    #[deprecated = "use the name that this alias refers to"]
    pub use crate::io::net::http::access::HttpAuth as Door;
}

pub(super) mod in_listener {
    #[deprecated = "use the name that this alias refers to"]
    pub use crate::io::net::listener::TlsHandshaker as Greeting;
}

pub(super) mod in_peer_link {
    #[deprecated = "use the name that this alias refers to"]
    pub use crate::io::net::peer_link::PeerTransport as PeerWay;
}

pub(super) mod in_peer_link_handshake {
    #[deprecated = "use the name that this alias refers to"]
    pub use crate::io::net::peer_link::handshake::PeerTransport as PeerWay;
}

pub(super) mod in_served {
    #[deprecated = "use the name that this alias refers to"]
    pub use crate::io::net::sentinel_clients::WRITE_TIMEOUT as WRITE_PATIENCE;
}

pub(super) mod in_tls {
    #[deprecated = "use the name that this alias refers to"]
    pub use crate::io::net::tls::TlsContextError as MaterialError;
}

#[deprecated = "moved to `io::net::server_clients`"]
pub use crate::io::net::server_clients as connection;

#[deprecated = "moved to `io::net::probe_link`"]
pub use crate::io::net::probe_link as link;

#[deprecated = "moved to `io::net::sentinel_clients`"]
pub use crate::io::net::sentinel_clients as served;
