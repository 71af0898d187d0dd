//! HTTP client setup for configured webhooks and hooks.
//!
//! Connections go only to addresses that passed the `monitoring::alerts::destination_guard` check: there is no
//! second DNS lookup, no redirect and no proxy from the environment. A configured proxy resolves the receiver's name
//! itself, so in that case the check can only run before the request. Error messages never contain the URL,
//! which may be a secret.

use crate::base::model::TlsFault;
use crate::io::net::names::Names;
use crate::io::net::tls::{UNSUPPORTED_ALGORITHM, is_unsupported_algorithm};
use crate::monitoring::alerts::Endpoint;
use crate::monitoring::alerts::destination_guard::Host;
use reqwest::dns::{Addrs, Name, Resolve, Resolving};
use std::error::Error;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

/// A reachable receiver accepts a connection well within this time.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Behind a proxy, DNS queries for outside names may get no answer at all.
const PROXY_LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);

thread_local! {
    /// Outlasts the clients, so that an alert reaches a known receiver while DNS is down. Lookups run on the
    /// caller's runtime, so threads do not share it.
    static NAMES: Arc<Names> = Names::of_system(Box::new(|_, _, _| {}));
}

/// A DNS resolver that enforces the address rules for one receiver.
#[derive(Clone)]
pub(crate) struct GuardedClient {
    pub host: Host,
    pub allow_private: bool,
}

impl GuardedClient {
    /// Builds the HTTP client. Without `tls`, the system CAs are trusted. `limit` is the timeout of a whole request.
    pub(crate) fn client(
        self,
        receiver: &Endpoint,
        proxy: Option<&Endpoint>,
        tls: Option<rustls::ClientConfig>,
        limit: Duration,
    ) -> reqwest::Result<reqwest::Client> {
        let mut builder = reqwest::Client::builder().http1_only().no_proxy();
        if let Some(tls) = tls {
            builder = builder.tls_backend_preconfigured(tls);
        } else if !(receiver.is_https() || proxy.is_some_and(Endpoint::is_https)) {
            // Loading the system's certificates fails where there are none, and plain HTTP does not need them.
            builder = builder.tls_certs_only([]);
        }
        let mut resolver = self;
        if let Some(proxy) = proxy {
            builder = builder.proxy(reqwest::Proxy::all(proxy.reveal())?);
            // The client connects to the proxy only, and a proxy is normally in a private network.
            resolver = GuardedClient { host: proxy.host().clone(), allow_private: true };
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
    pub(crate) async fn check_before_proxy(&self) -> Result<(), String> {
        let Host::Name(name) = &self.host else { return Ok(()) };
        match tokio::time::timeout(PROXY_LOOKUP_TIMEOUT, tokio::net::lookup_host((name.as_str(), 0))).await {
            Ok(Ok(mut addresses)) => addresses
                .try_for_each(|address| self.host.admits(address.ip(), self.allow_private))
                .map_err(|why| format!("not sent to the proxy: {name}: {why}")),
            Ok(Err(_)) | Err(_) => Ok(()),
        }
    }
}

impl Resolve for GuardedClient {
    fn resolve(&self, name: Name) -> Resolving {
        let (host, allow_private) = (self.host.clone(), self.allow_private);
        Box::pin(async move {
            let found = NAMES.with(Arc::clone).find(name.as_str()).await?;
            let addresses: Vec<SocketAddr> = found.into_iter().map(|ip| SocketAddr::new(ip, 0)).collect();
            for address in &addresses {
                host.admits(address.ip(), allow_private)
                    .map_err(|why| format!("{}: {why}", name.as_str()))?;
            }
            Ok(Box::new(addresses.into_iter()) as Addrs)
        })
    }
}

/// Describes the error without the URL.
pub(crate) fn describe(error: &reqwest::Error, limit: Duration) -> String {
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

/// Describes the certificate error, if `error` is one.
fn certificate_fault(error: &reqwest::Error) -> Option<String> {
    use rustls::CertificateError as Fault;
    let mut inner: Option<&dyn Error> = Some(error);
    let fault = loop {
        let layer = inner?;
        if let Some(rustls::Error::InvalidCertificate(fault)) = layer.downcast_ref() {
            break fault;
        }
        // `io::Error::source` skips the wrapped error, so use `get_ref`.
        let carried = layer.downcast_ref::<std::io::Error>().and_then(std::io::Error::get_ref);
        inner = carried.map(|carried| carried as &dyn Error).or_else(|| layer.source());
    };
    Some(match fault {
        Fault::Expired | Fault::ExpiredContext { .. } => "has expired".to_owned(),
        Fault::NotValidYet | Fault::NotValidYetContext { .. } => {
            "is not valid yet; is the clock right?".to_owned()
        }
        Fault::NotValidForName | Fault::NotValidForNameContext { .. } => {
            "does not match the URL's host name".to_owned()
        }
        Fault::UnknownIssuer => {
            "is signed by an untrusted CA: add the CA to the system trust store or to the webhook's `ca-file`"
                .to_owned()
        }
        Fault::Revoked => "was revoked".to_owned(),
        other if is_unsupported_algorithm(other) => UNSUPPORTED_ALGORITHM.to_owned(),
        Fault::Other(other) if other.0.downcast_ref::<TlsFault>() == Some(&TlsFault::NoAltName) => {
            "has no subjectAltName; issue one that lists the URL's host name".to_owned()
        }
        // The type of this error belongs to a dependency of rustls.
        Fault::Other(other) if other.to_string() == "CaUsedAsEndEntity" => {
            "is that of a CA; if it is self-signed, give it as the webhook's `ca-file`".to_owned()
        }
        other => format!("is not accepted: {other}"),
    })
}

/// Returns the root cause. The outer errors add no information and may contain the URL.
pub(crate) fn innermost(error: &reqwest::Error) -> String {
    let mut inner: &dyn Error = error;
    while let Some(source) = inner.source() {
        inner = source;
    }
    match inner.downcast_ref::<reqwest::Error>() {
        Some(_) => "the HTTP client rejected the request".to_owned(),
        None => inner.to_string(),
    }
}
