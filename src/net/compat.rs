//! Deprecated aliases for public items that were moved or renamed after their release.

#![allow(deprecated)]

#[deprecated = "moved to `net::cooperative_yield`"]
pub mod courtesy {
    pub use crate::net::cooperative_yield::{Yielder as Courtesy, lower_priority};
}

pub(super) mod in_client {
    #[deprecated = "use the name that this alias refers to"]
    pub use crate::net::client::ClientError as Trouble;
}

pub(super) mod in_dial {
    #[deprecated = "use the name that this alias refers to"]
    pub use crate::net::dial::Dialer as Ways;
}

pub(super) mod in_http {
    #[deprecated = "use the name that this alias refers to"]
    pub use crate::net::http::{ACTION_REQUESTS_MAX as ASKS_MAX, ActionRequest as Ask, HttpAuth as Door};
}

pub(super) mod in_http_access {
    #[deprecated = "use the name that this alias refers to"]
    pub use crate::net::http::access::HttpAuth as Door;
}

pub(super) mod in_listener {
    #[deprecated = "use the name that this alias refers to"]
    pub use crate::net::listener::TlsHandshaker as Greeting;
}

pub(super) mod in_peer_link {
    #[deprecated = "use the name that this alias refers to"]
    pub use crate::net::peer_link::PeerTransport as PeerWay;
}

pub(super) mod in_peer_link_handshake {
    #[deprecated = "use the name that this alias refers to"]
    pub use crate::net::peer_link::handshake::PeerTransport as PeerWay;
}

pub(super) mod in_served {
    #[deprecated = "use the name that this alias refers to"]
    pub use crate::net::served::WRITE_TIMEOUT as WRITE_PATIENCE;
}

pub(super) mod in_tls {
    #[deprecated = "use the name that this alias refers to"]
    pub use crate::net::tls::TlsContextError as MaterialError;
}
