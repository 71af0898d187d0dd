//! A webhook target: endpoint, format, filter and signing secrets. Secrets cannot be printed, and URLs print
//! only scheme and host, because the path often *is* the credential.

use super::destination_guard::Host;
use crate::base::config::webhook::{Filter, WebhookConfig, check_header, without_login};
use crate::base::model::Address;
use crate::base::model::event::{Event, EventKind};
use crate::base::model::installation::InstallationName;
use crate::base::stdx::digest::portable_digest;
use crate::base::stdx::time::Wall;
use crate::monitoring::alerts::template::Template;
use crate::monitoring::alerts::{FORMATS, Format, Vendor, request};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use std::collections::BTreeMap;
use std::fmt;

pub struct Target {
    pub name: String,
    pub endpoint: Endpoint,
    /// `None` unless the URL is from a file.
    pub url_digest: Option<u32>,
    pub format: &'static Format,
    pub filter: Filter,
    /// The name of the installation, which messages show.
    pub installation: Option<InstallationName>,
    pub secrets: Vec<Secret>,
    /// PagerDuty's integration key.
    pub key: Option<Token>,
    /// Telegram's chat.
    pub chat: Option<String>,
    pub template: Option<Template>,
    /// Names in lower case.
    pub headers: Vec<(String, Token)>,
    /// Allows the host name to resolve to a private address. See
    /// [`destination_guard`](crate::monitoring::alerts::destination_guard).
    pub allow_private: bool,
}

/// Contents of the files named in a webhook's configuration.
#[derive(Default)]
pub struct Files {
    pub url: Option<String>,
    pub secret: Option<String>,
    pub key: Option<String>,
    pub template: Option<String>,
    pub headers: BTreeMap<String, String>,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadTarget {
    #[error("webhook '{0}': url: {1}")]
    Url(String, &'static str),
    #[error("webhook '{0}': format '{1}' is not known; known are: {2}")]
    Format(String, String, String),
    #[error(
        "webhook '{0}': secret-file, line {1}: {2}; write one secret a line, as text or as whsec_<base64>"
    )]
    Secret(String, usize, &'static str),
    #[error("webhook '{0}': key-file: expected PagerDuty's integration key, 32 letters and digits")]
    Key(String),
    #[error("webhook '{0}': header '{1}': {2}")]
    Header(String, String, &'static str),
    #[error("webhook '{0}': template: {1}")]
    Template(String, String),
    #[error("webhook '{0}': proxy: {1}")]
    Proxy(String, &'static str),
}

impl Target {
    /// Parses the signing secrets from the content of the secret file.
    pub(crate) fn read_secrets(name: &str, text: &str) -> Result<Vec<Secret>, BadTarget> {
        Secret::parse_file(text).map_err(|(line, why)| BadTarget::Secret(name.to_owned(), line, why))
    }

    pub fn new(config: &WebhookConfig, files: &Files) -> Result<Target, BadTarget> {
        let name = config.name.clone();
        let url = files.url.as_deref().map_or(config.url.as_str(), str::trim);
        let endpoint = Endpoint::parse(url).map_err(|why| BadTarget::Url(name.clone(), why))?;
        let format = FORMATS.iter().find(|format| format.name == config.format).ok_or_else(|| {
            let known: Vec<&str> = FORMATS.iter().map(|format| format.name).collect();
            BadTarget::Format(name.clone(), config.format.clone(), known.join(", "))
        })?;
        let secrets = match &files.secret {
            Some(text) => Self::read_secrets(&name, text)?,
            None => Vec::new(),
        };
        let key = match &files.key {
            Some(text)
                if text.trim().len() == 32 && text.trim().bytes().all(|b| b.is_ascii_alphanumeric()) =>
            {
                Some(Token(text.trim().to_owned()))
            }
            Some(_) => return Err(BadTarget::Key(name)),
            None => None,
        };
        let mut headers = Vec::new();
        for (header, value) in config.headers.iter().chain(&files.headers) {
            let value = value.trim_end_matches(['\r', '\n']);
            check_header(header, value)
                .map_err(|why| BadTarget::Header(name.clone(), header.clone(), why))?;
            headers.push((header.to_ascii_lowercase(), Token(value.to_owned())));
        }
        let template = config.template.as_ref().or(files.template.as_ref());
        let template = template.map(|text| Template::parse(text)).transpose();
        let template = template.map_err(|why| BadTarget::Template(name.clone(), why))?;
        let target = Target {
            name,
            endpoint,
            url_digest: files.url.is_some().then(|| portable_digest(&without_login(url))),
            format,
            filter: config.filter(),
            installation: config.installation.clone(),
            secrets,
            key,
            chat: config.chat.clone(),
            template,
            headers,
            allow_private: config.allow_private,
        };
        target.test_render()?;
        Ok(target)
    }

    /// Renders a sample event so that template errors appear at startup.
    fn test_render(&self) -> Result<(), BadTarget> {
        let event = Event {
            id: 1,
            at_ms: 1_700_000_000_000,
            kind: EventKind::SwitchMaster,
            group: "example".to_owned(),
            epoch: 1,
            instance: Some(Address::new("192.0.2.2", 6379)),
            payload: "example 192.0.2.1 6379 192.0.2.2 6379".to_owned(),
            details: Vec::new(),
        };
        let tried = request(&event, self, "example", Wall(event.at_ms));
        tried.map(drop).map_err(|why| BadTarget::Template(self.name.clone(), why))
    }

    pub(crate) fn wants(&self, event: &Event) -> bool {
        self.filter.wants(event)
    }

    /// Whether the receiver keeps an alert open until it is resolved.
    pub(crate) fn is_pager(&self) -> bool {
        matches!(self.vendor(), Vendor::Alertmanager | Vendor::PagerDuty)
    }

    pub(crate) fn vendor(&self) -> Vendor {
        match self.format.name {
            "alertmanager" => Vendor::Alertmanager,
            "discord" => Vendor::Discord,
            "pagerduty" => Vendor::PagerDuty,
            _ => Vendor::Other,
        }
    }
}

/// A credential. Implements neither `Debug` nor `Display`, so it cannot be logged.
#[derive(Clone, PartialEq, Eq)]
pub struct Token(String);

impl Token {
    /// Returns the credential. Use it only to build the request.
    pub(crate) fn reveal(&self) -> &str {
        &self.0
    }
}

/// A signing key. Has neither `Debug` nor `Display`.
#[derive(Clone)]
pub struct Secret(Vec<u8>);

impl Secret {
    pub(super) fn bytes(&self) -> &[u8] {
        &self.0
    }

    /// The number of the first line that is base64 without `whsec_`. It signs as text, while the Standard
    /// Webhooks libraries decode it, so the signatures would silently differ.
    pub(crate) fn bare_base64_line(text: &str) -> Option<usize> {
        let is_bare = |line: &str| !line.trim().is_empty() && STANDARD.decode(line.trim()).is_ok();
        text.lines().position(is_bare).map(|index| index + 1)
    }

    /// Parses one secret per line, ignoring empty lines. Accepts 1 or 2 secrets (old and new).
    fn parse_file(text: &str) -> Result<Vec<Secret>, (usize, &'static str)> {
        let mut secrets = Vec::new();
        for (index, line) in text.lines().enumerate() {
            let line = line.trim();
            if line.is_empty() {
                continue;
            }
            if secrets.len() == 2 {
                return Err((index + 1, "more than two secrets"));
            }
            let bytes = match line.strip_prefix("whsec_") {
                Some(encoded) => {
                    STANDARD.decode(encoded).map_err(|_| (index + 1, "what follows whsec_ is not base64"))?
                }
                None => line.as_bytes().to_vec(),
            };
            if bytes.len() < 8 {
                return Err((index + 1, "shorter than 8 bytes"));
            }
            secrets.push(Secret(bytes));
        }
        if secrets.is_empty() { Err((1, "empty")) } else { Ok(secrets) }
    }
}

/// An http or https URL. Printed without userinfo, path and query.
#[derive(Clone, PartialEq, Eq)]
pub struct Endpoint {
    url: String,
    /// Scheme, host and port, as written.
    shown: String,
    host: Host,
}

impl Endpoint {
    pub fn parse(url: &str) -> Result<Endpoint, &'static str> {
        if url.len() > 2048 || !url.bytes().all(|b| b.is_ascii_graphic() && b != b'\\') {
            return Err("expected at most 2048 printable characters without spaces and backslashes");
        }
        let lower = url.to_ascii_lowercase();
        let scheme = ["https://", "http://"].into_iter().find(|scheme| lower.starts_with(scheme));
        let scheme = scheme.ok_or("expected https://HOST/... or http://HOST/...")?;
        let rest = &url[scheme.len()..];
        let authority = rest.split(['/', '?', '#']).next().unwrap_or_default();
        let authority = authority.rsplit('@').next().unwrap_or_default();
        let (host, port) = match authority.strip_prefix('[') {
            Some(inner) => {
                inner.split_once(']').ok_or("the bracket around the IPv6 address is not closed")?
            }
            None => authority.split_at(authority.find(':').unwrap_or(authority.len())),
        };
        let port_fits = match port.strip_prefix(':') {
            Some(digits) => digits.parse::<u16>().is_ok_and(|port| port != 0),
            None => port.is_empty(),
        };
        if !port_fits {
            return Err("the port is not a number from 1 to 65535");
        }
        let host = Host::parse(host, authority.starts_with('['))?;
        Ok(Endpoint { url: url.to_owned(), shown: format!("{scheme}{authority}"), host })
    }

    /// The full URL, including its secrets. Use it only to send the request.
    pub(crate) fn reveal(&self) -> &str {
        &self.url
    }

    pub(crate) fn host(&self) -> &Host {
        &self.host
    }

    /// The URL of a proxy, which has no path.
    pub(crate) fn parse_proxy(url: &str) -> Result<Endpoint, &'static str> {
        let proxy = Endpoint::parse(url)?;
        if !matches!(proxy.private_parts().1, "" | "/") {
            return Err("expected http://[user:password@]host:port without a path; \
                percent-encode '/', '?' and '#' in a password");
        }
        Ok(proxy)
    }

    pub(crate) fn is_https(&self) -> bool {
        self.shown.starts_with("https://")
    }

    /// The parts of the URL that must not be printed, in every form in which a receiver may echo them.
    pub(crate) fn secrets(&self) -> Vec<String> {
        let (userinfo, path) = self.private_parts();
        let mut secrets = Vec::new();
        if path.len() > 1 {
            secrets.push(path.to_owned());
            // The path without the query, and tokens whose parts are too short to be recognised one by one.
            let parts = path.split(['/', '?', '&', '=', '#']).filter(|part| part.len() >= 8);
            secrets.extend(
                path.split('?').take(1).filter(|path| path.len() > 1).chain(parts).map(str::to_owned),
            );
        }
        if !userinfo.is_empty() {
            let (user, password) = userinfo.split_once(':').unwrap_or((userinfo, ""));
            let secret = if password.is_empty() { user } else { password };
            let basic = [percent_decode(user), percent_decode(password)].join(&b':');
            let decoded = String::from_utf8_lossy(&percent_decode(secret)).into_owned();
            secrets.extend([STANDARD.encode(basic), secret.to_owned(), decoded]);
        }
        secrets
    }

    /// The userinfo, and everything after the port.
    fn private_parts(&self) -> (&str, &str) {
        let rest = self.url.split_once("://").map_or("", |(_, rest)| rest);
        let (authority, path) = rest.split_at(rest.find(['/', '?', '#']).unwrap_or(rest.len()));
        (authority.rsplit_once('@').map_or("", |(userinfo, _)| userinfo), path)
    }
}

fn percent_decode(text: &str) -> Vec<u8> {
    let mut pieces = text.split('%');
    let mut bytes = pieces.next().unwrap_or_default().as_bytes().to_vec();
    for piece in pieces {
        let escape = piece.split_at_checked(2);
        let escape = escape.and_then(|(hex, rest)| Some((u8::from_str_radix(hex, 16).ok()?, rest)));
        let (byte, rest) = escape.unwrap_or((b'%', piece));
        bytes.push(byte);
        bytes.extend(rest.bytes());
    }
    bytes
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.shown)
    }
}

impl fmt::Debug for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.shown)
    }
}
