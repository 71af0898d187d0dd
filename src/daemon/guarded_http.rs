//! Requests to receivers that a file names: webhooks and hooks.
//!
//! Promises: a connection goes only to addresses that were checked (`alerts::reach`); there is no second
//! look-up that could answer otherwise, no redirect, no proxy of the environment. A configured proxy resolves
//! the receiver's name itself, so there the check can only precede the request. What is said of an error
//! does not hold the URL, which may be a password.

use crate::alerts::Endpoint;
use crate::alerts::reach::Host;
use reqwest::dns::{Addrs, Name, Resolve, Resolving};
use std::error::Error;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

/// Whoever is there answers a connection sooner.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Behind a proxy, DNS queries for outside names may get no answer at all.
const PROXY_LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);

/// The way to one receiver.
#[derive(Clone)]
pub(super) struct Door {
    pub host: Host,
    pub allow_private: bool,
}

impl Door {
    /// `authority`: who may certify the receiver; empty: the system's. `limit` is for a whole request.
    pub(super) fn client(
        self,
        receiver: &Endpoint,
        proxy: Option<&Endpoint>,
        authority: &[reqwest::Certificate],
        limit: Duration,
    ) -> reqwest::Result<reqwest::Client> {
        let mut builder = reqwest::Client::builder().no_proxy();
        // Loading the system's certificates fails where there are none, and plain HTTP does not need them.
        if !authority.is_empty() || !(receiver.is_https() || proxy.is_some_and(Endpoint::is_https)) {
            builder = builder.tls_certs_only(authority.to_vec());
        }
        let mut resolver = self;
        if let Some(proxy) = proxy {
            builder = builder.proxy(reqwest::Proxy::all(proxy.reveal())?);
            // The client connects to the proxy only, and a proxy is normally in a private network.
            resolver = Door { host: proxy.host().clone(), allow_private: true };
        }
        builder
            .redirect(reqwest::redirect::Policy::none())
            .retry(reqwest::retry::never())
            .referer(false)
            .connect_timeout(CONNECT_TIMEOUT)
            .timeout(limit)
            .pool_max_idle_per_host(0)
            .dns_resolver(Arc::new(resolver))
            .build()
    }

    /// Applies the address rules to a receiver that is reached through a proxy. A name that does not resolve
    /// here passes, because in many networks only the proxy can resolve outside names.
    pub(super) async fn check_before_proxy(&self) -> Result<(), String> {
        let Host::Name(name) = &self.host else { return Ok(()) };
        match tokio::time::timeout(PROXY_LOOKUP_TIMEOUT, tokio::net::lookup_host((name.as_str(), 0))).await {
            Ok(Ok(mut addresses)) => addresses
                .try_for_each(|address| self.host.admits(address.ip(), self.allow_private))
                .map_err(|why| format!("not sent to the proxy: {name}: {why}")),
            Ok(Err(_)) | Err(_) => Ok(()),
        }
    }
}

impl Resolve for Door {
    fn resolve(&self, name: Name) -> Resolving {
        let (host, allow_private) = (self.host.clone(), self.allow_private);
        Box::pin(async move {
            let addresses: Vec<SocketAddr> = tokio::net::lookup_host((name.as_str(), 0)).await?.collect();
            for address in &addresses {
                host.admits(address.ip(), allow_private)
                    .map_err(|why| format!("{}: {why}", name.as_str()))?;
            }
            Ok(Box::new(addresses.into_iter()) as Addrs)
        })
    }
}

/// What went wrong, without the URL.
pub(super) fn describe(error: &reqwest::Error, limit: Duration) -> String {
    if error.is_timeout() {
        let limit = if error.is_connect() { limit.min(CONNECT_TIMEOUT) } else { limit };
        return format!("no answer within {limit:?}");
    }
    if let Some(why) = certificate_fault(error) {
        return format!("cannot connect: the receiver's certificate {why}");
    }
    let what = if error.is_connect() { "cannot connect" } else { "the request failed" };
    format!("{what}: {}", innermost(error))
}

/// What is wrong with the certificate, when that is what it is.
fn certificate_fault(error: &reqwest::Error) -> Option<String> {
    use rustls::CertificateError as Fault;
    let mut inner: Option<&dyn Error> = Some(error);
    let fault = loop {
        let layer = inner?;
        if let Some(rustls::Error::InvalidCertificate(fault)) = layer.downcast_ref() {
            break fault;
        }
        // An I/O error hides what it was made of from `source`.
        let carried = layer.downcast_ref::<std::io::Error>().and_then(std::io::Error::get_ref);
        inner = carried.map(|carried| carried as &dyn Error).or_else(|| layer.source());
    };
    Some(match fault {
        Fault::Expired | Fault::ExpiredContext { .. } => "has expired".to_owned(),
        Fault::NotValidYet | Fault::NotValidYetContext { .. } => {
            "is not valid yet; is the clock right?".to_owned()
        }
        Fault::NotValidForName | Fault::NotValidForNameContext { .. } => {
            "is for another name than the URL's".to_owned()
        }
        Fault::UnknownIssuer => {
            "comes from an authority that is not trusted here: add it to the system's, or name it in a webhook's `ca-file`".to_owned()
        }
        Fault::Revoked => "was revoked".to_owned(),
        other => format!("is not accepted: {other}"),
    })
}

/// The outer layers of a client's error only say that there is an inner one, and may name the URL.
pub(super) fn innermost(error: &reqwest::Error) -> String {
    let mut inner: &dyn Error = error;
    while let Some(source) = inner.source() {
        inner = source;
    }
    match inner.downcast_ref::<reqwest::Error>() {
        Some(_) => "the HTTP client refused it".to_owned(),
        None => inner.to_string(),
    }
}
