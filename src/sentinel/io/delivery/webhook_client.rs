//! The HTTP client of one webhook: sends a request and turns the response into an [`Answer`].

use super::guarded_http::{self, GuardedClient};
use crate::base::stdx::time::Wall;
use crate::io::net::tls::https_client;
use crate::monitoring::alerts::delivery::Answer;
use crate::monitoring::alerts::{Endpoint, HttpRequest, Target, Vendor, error_body, retry};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::OnceCell;

const TOTAL_TIMEOUT: Duration = Duration::from_secs(10);
const BODY_BYTES_READ: usize = 4096;

pub(crate) struct WebhookClient {
    endpoint: Endpoint,
    resolver: GuardedClient,
    proxy: Option<Endpoint>,
    /// The text of `ca-file`.
    ca_certificates: Option<String>,
    vendor: Vendor,
    /// Secrets to redact from error responses.
    secrets: Vec<String>,
    /// Built again for each request until that succeeds, so CA certificates may be installed later.
    http: OnceCell<reqwest::Client>,
}

impl WebhookClient {
    pub(crate) fn new(target: &Target, proxy: Option<Endpoint>, authority: Option<String>) -> Self {
        let mut secrets = target.endpoint.secrets();
        secrets.extend(proxy.iter().flat_map(Endpoint::secrets));
        let tokens = target.key.iter().chain(target.headers.iter().map(|(_, value)| value));
        // A header value such as `1` is not a secret, and redacting it would garble every number.
        secrets.extend(tokens.map(|token| token.reveal().to_owned()).filter(|value| value.len() > 3));
        WebhookClient {
            endpoint: target.endpoint.clone(),
            resolver: GuardedClient {
                host: target.endpoint.host().clone(),
                allow_private: target.allow_private,
            },
            proxy,
            ca_certificates: authority,
            vendor: target.vendor(),
            secrets,
            http: OnceCell::new(),
        }
    }

    /// Builds the HTTP client. May block while reading the system's CA certificates.
    pub(crate) fn build(&self) -> Result<reqwest::Client, String> {
        crate::io::net::tls::install_provider();
        let tls =
            self.ca_certificates.as_ref().map(|pem| https_client(pem.as_bytes(), Vec::new())).transpose();
        let tls = tls.map_err(|error| format!("cannot create an HTTPS client ({error}); correct ca-file"))?;
        let built = self.resolver.clone().client(&self.endpoint, self.proxy.as_ref(), tls, TOTAL_TIMEOUT);
        built.map_err(|error| {
            let why = guarded_http::innermost(&error);
            format!(
                "cannot create an HTTPS client ({why}); install the system's CA certificates, or set ca-file"
            )
        })
    }

    pub(crate) async fn post(self: Arc<Self>, request: HttpRequest, at: Wall) -> Answer {
        let mut post = match self.prepare().await {
            Ok(http) => http.post(self.endpoint.reveal()).body(request.body),
            Err(why) => return Answer::Failed(why),
        };
        for (name, value) in request.headers {
            post = post.header(name, value);
        }
        match post.send().await {
            Ok(response) => self.read(response, at).await,
            Err(error) => Answer::Failed(self.describe(&error)),
        }
    }

    /// Connects as a request would, with the same name lookup, proxy and TLS handshake, and then closes the connection. It
    /// sends no request, because some receivers act on any: a heartbeat monitor counts even `HEAD`.
    pub(crate) async fn check_connection(self: &Arc<Self>) -> Result<(), String> {
        // The client has no call that only connects. It speaks only HTTP/1, and refuses a request for HTTP/2 once it has
        // connected. The URL has neither the path nor the credentials.
        let request = self.prepare().await?.request(reqwest::Method::OPTIONS, self.endpoint.to_string());
        match request.version(reqwest::Version::HTTP_2).send().await {
            Err(error) if error.is_connect() || error.is_timeout() => Err(self.describe(&error)),
            Ok(_) | Err(_) => Ok(()),
        }
    }

    async fn prepare(self: &Arc<Self>) -> Result<&reqwest::Client, String> {
        let client = self.clone();
        let build = || async move {
            let built = tokio::task::spawn_blocking(move || client.build()).await;
            built.unwrap_or_else(|_| Err("cannot create an HTTP client".to_owned()))
        };
        let http = self.http.get_or_try_init(build).await?;
        if self.proxy.is_some() {
            self.resolver.check_before_proxy().await?;
        }
        Ok(http)
    }

    fn describe(&self, error: &reqwest::Error) -> String {
        let why = guarded_http::describe(error, TOTAL_TIMEOUT);
        match &self.proxy {
            Some(proxy) => format!("through the proxy {proxy}: {why}"),
            None => why,
        }
    }

    async fn read(&self, mut response: reqwest::Response, at: Wall) -> Answer {
        let code = response.status().as_u16();
        let header = |name: &str| response.headers().get(name).and_then(|value| value.to_str().ok());
        let retry_after = match self.vendor {
            Vendor::Discord => retry::discord_wait(code, self.endpoint.reveal(), header, at),
            _ if response.status().is_success() => None,
            _ => header("retry-after").and_then(|text| retry::retry_after(text, at)),
        };
        // Read the body even after a success, so that the receiver does not get a connection reset.
        let mut body = Vec::new();
        while body.len() < BODY_BYTES_READ
            && let Ok(Some(chunk)) = response.chunk().await
        {
            body.extend(chunk.iter().take(BODY_BYTES_READ - body.len()));
        }
        // The body of a redirect repeats its location, which may be another secret URL.
        match (code >= 400).then(|| error_body::reason(&body, &self.secrets)).flatten() {
            Some(reason) => Answer::Error { code, retry_after, reason },
            None => Answer::Status { code, retry_after },
        }
    }
}
