//! One webhook of `sentinel.yaml`: destination, event filter and format. It holds the paths of secret files,
//! never the secrets.

use super::ConfigError;
use super::sentinel::defaults;
use super::validate::{is_group_name, is_http_url};
use super::yes_no;
use crate::base::model::alert::NO_MAJORITY;
use crate::base::model::event::{CATALOGUE, Event, EventKind, Severity};
use crate::base::model::event_pairs::ProblemTransition;
use crate::base::model::event_pairs::id::ProblemId;
use crate::base::model::installation::InstallationName;
use crate::base::model::problems;
use crate::base::stdx::glob;
use crate::base::stdx::time::Duration;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::PathBuf;

/// The webhook formats that `alerts` can render. They are listed here because `config` cannot depend on
/// `alerts`; a test there keeps the two lists in sync.
pub(crate) const WEBHOOK_FORMATS: &[&str] = &[
    "generic",
    "cloudevents",
    "slack",
    "teams",
    "discord",
    "pagerduty",
    "alertmanager",
    "telegram",
    "template",
];
/// Formats whose receivers keep an alert open until it is resolved.
pub(crate) const PAIRING_FORMATS: &[&str] = &["pagerduty", "alertmanager"];
/// Formats for chat services.
pub(crate) const CHAT_FORMATS: &[&str] = &["slack", "teams", "discord", "telegram"];
/// Headers that the HTTP client sets itself.
const RESERVED_HEADERS: &[&str] = &["host", "content-length", "transfer-encoding", "connection"];
const HEARTBEAT_SECONDS: std::ops::RangeInclusive<u64> = 1..=86_400;
const HEADERS_MAX: usize = 32;
const HEADER_BYTES_MAX: usize = 4096;
pub(crate) const TEMPLATE_BYTES_MAX: usize = 64 * 1024;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub struct WebhookConfig {
    pub name: String,
    /// Either this or `url-file`.
    #[serde(default)]
    pub url: String,
    /// File with the URL, for services where the URL is a secret (Slack, Teams, Discord, Telegram).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub url_file: Option<PathBuf>,
    /// A row of `monitoring::alerts::FORMATS`.
    #[serde(default = "defaults::webhook_format")]
    pub format: String,
    /// Event names, with `*` and `?` wildcards. If empty, `severity` selects the events.
    #[serde(default)]
    pub events: Vec<String>,
    /// Minimum severity to send. The default is any severity if `events` is set. Otherwise it depends on the
    /// format: alerts for pagers, alerts and notable events for chats, and warnings for other receivers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub severity: Option<MinimumSeverity>,
    /// Group names, with `*` and `?` wildcards. If empty, all groups and fleet-wide events.
    #[serde(default)]
    pub groups: Vec<String>,
    /// File with one signing secret per line; two during rotation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret_file: Option<PathBuf>,
    /// The integration key of PagerDuty.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key_file: Option<PathBuf>,
    /// The chat of Telegram: a number or @channel.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub chat: Option<String>,
    /// The Jinja template of the body, for the format `template`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub template: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub template_file: Option<PathBuf>,
    /// Extra headers for every request.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub headers: BTreeMap<String, String>,
    /// Extra headers whose values are read from files: `Authorization: /etc/vedette/hook.token`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub header_files: BTreeMap<String, PathBuf>,
    /// CA certificates (PEM) for verifying the receiver, instead of the system's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca_file: Option<PathBuf>,
    /// Allow the URL's host *name* to resolve to a loopback or private address (10/8, 172.16/12, 192.168/16,
    /// 100.64/10, `fc00::/7`). An IP address or `localhost` in the URL is always allowed.
    #[serde(default, with = "yes_no")]
    pub allow_private: bool,
    /// The HTTP proxy for this webhook's requests: `http://host:port` or `https://host:port`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub proxy: Option<String>,
    /// File with the proxy URL, for a URL with credentials: `http://user:password@host:port`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub proxy_file: Option<PathBuf>,
    /// Send `+heartbeat` at this interval instead of events, to a monitor that alerts when it stops.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub heartbeat_seconds: Option<u64>,
    /// The sentinel's `installation`, which messages name. See `SentinelConfig::named_webhooks`.
    #[serde(skip)]
    pub installation: Option<InstallationName>,
}

/// The values of the key `severity`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum MinimumSeverity {
    Verbose,
    Notice,
    Warning,
    /// Only critical problems and alarms.
    Critical,
}

impl WebhookConfig {
    /// A webhook with default settings.
    pub fn new(name: &str, url: &str) -> Self {
        WebhookConfig {
            name: name.to_owned(),
            url: url.to_owned(),
            url_file: None,
            format: defaults::webhook_format(),
            events: Vec::new(),
            severity: None,
            groups: Vec::new(),
            secret_file: None,
            key_file: None,
            chat: None,
            template: None,
            template_file: None,
            headers: BTreeMap::new(),
            header_files: BTreeMap::new(),
            ca_file: None,
            allow_private: false,
            proxy: None,
            proxy_file: None,
            heartbeat_seconds: None,
            installation: None,
        }
    }

    pub fn filter(&self) -> Filter {
        Filter {
            webhook: self.name.clone(),
            events: self.events.clone(),
            severity: self.severity.and_then(|minimum| match minimum {
                MinimumSeverity::Verbose => Some(Severity::Verbose),
                MinimumSeverity::Notice => Some(Severity::Notice),
                MinimumSeverity::Warning => Some(Severity::Warning),
                MinimumSeverity::Critical => None,
            }),
            is_critical_only: self.severity == Some(MinimumSeverity::Critical),
            groups: self.groups.clone(),
            needs_resolve: PAIRING_FORMATS.contains(&self.format.as_str()),
            heartbeat: self.heartbeat_seconds.map(Duration::from_secs),
            is_chat: CHAT_FORMATS.contains(&self.format.as_str()),
        }
    }
}

/// Selects the events that are sent to a webhook.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Filter {
    webhook: String,
    events: Vec<String>,
    severity: Option<Severity>,
    is_critical_only: bool,
    groups: Vec<String>,
    /// The receiver keeps alerts open, so it must get the resolving event of every alert sent to it.
    needs_resolve: bool,
    /// The receiver is a chat service.
    is_chat: bool,
    heartbeat: Option<Duration>,
}

impl Filter {
    pub fn wants(&self, event: &Event) -> bool {
        if event.kind == EventKind::WebhookTest {
            return event.payload == self.webhook;
        }
        if self.heartbeat.is_some() {
            return false;
        }
        let is_no_majority = event.detail("problem") == Some(NO_MAJORITY);
        // Its start is never committed, so a committed end is a precaution for receivers that keep alerts open.
        if is_no_majority && event.id != 0 && !self.needs_resolve {
            return false;
        }
        // A pager may have the alert of a warning from before it was limited, so it gets every end.
        let is_warning =
            event.kind.is_listed() && event.detail("severity") != Some(problems::Severity::Critical.name());
        if self.is_critical_only && is_warning && !(self.needs_resolve && event.kind == EventKind::ProblemEnd)
        {
            return false;
        }
        // A lost majority affects every group.
        let its_group = self.includes_group(&event.group) || is_no_majority;
        // A webhook for all groups has just received the same event for another group.
        let duplicate = self.groups.is_empty() && event.detail("same_as").is_some();
        let asked_for = if self.is_chat && self.is_default() && !self.is_critical_only {
            event.is_news() || event.kind.is_listed()
        } else {
            self.selects(event.kind)
        };
        its_group && !duplicate && (asked_for || (self.needs_resolve && self.resolves_selected(event.kind)))
    }

    /// Whether the receiver gets an alert for this problem.
    pub(crate) fn covers(&self, problem: &ProblemId) -> bool {
        let kind = if problem.listed.is_some() { EventKind::Problem } else { problem.kind };
        let is_severe =
            !self.is_critical_only || problem.listed_severity() == Some(problems::Severity::Critical);
        self.heartbeat.is_none() && self.includes_group(&problem.group) && self.selects(kind) && is_severe
    }

    pub(crate) fn is_critical_only(&self) -> bool {
        self.is_critical_only
    }

    /// Whether the format selects the events, not the operator. `severity: critical` only narrows that selection.
    pub(crate) fn is_default(&self) -> bool {
        self.events.is_empty() && self.severity.is_none()
    }

    pub(crate) fn heartbeat(&self) -> Option<Duration> {
        self.heartbeat
    }

    fn includes_group(&self, group: &str) -> bool {
        self.groups.is_empty()
            || self.groups.iter().any(|glob| glob::matches(glob.as_bytes(), group.as_bytes()))
    }

    /// Whether the filter selects this kind directly.
    fn selects(&self, kind: EventKind) -> bool {
        if self.is_critical_only {
            return kind.is_listed() || kind.is_critical_alarm();
        }
        let severe = |least: Severity| kind.row().severity >= self.severity.unwrap_or(least);
        if !self.events.is_empty() {
            let named = |glob: &String| glob::matches(glob.as_bytes(), kind.name().as_bytes());
            return severe(Severity::Verbose) && self.events.iter().any(named);
        }
        if self.needs_resolve && self.severity.is_none() {
            return kind.alarms();
        }
        severe(Severity::Warning)
    }

    /// Whether this kind resolves a problem that the filter selects.
    fn resolves_selected(&self, kind: EventKind) -> bool {
        match kind.turn() {
            ProblemTransition::Ends(begin) => self.selects(begin),
            _ if kind.also_ends().is_empty() => false,
            _ => CATALOGUE.iter().any(|row| self.selects(row.kind) && kind.can_end(row.kind)),
        }
    }
}

/// Validates one webhook. `key` is its key path in the file.
pub(super) fn check(key: &str, webhook: &WebhookConfig, errors: &mut Vec<ConfigError>) {
    let mut refuse =
        |field: &str, message: String| errors.push(ConfigError::key(format!("{key}.{field}"), message));
    if !is_group_name(&webhook.name) {
        refuse(
            "name",
            format!(
                "'{}' is not a valid name; use letters, digits, '.', '-' and '_' (at most 128)",
                webhook.name
            ),
        );
    }
    match (&webhook.url_file, webhook.url.as_str()) {
        (None, url) if !is_http_url(url) => {
            refuse(
                "url",
                "expected http://host[:port]/path or https://host[:port]/path, at most 2048 bytes".to_owned(),
            );
        }
        (Some(_), url) if !url.is_empty() => {
            refuse("url-file", "give either url or url-file, not both".to_owned());
        }
        _ => {}
    }
    match (&webhook.proxy, &webhook.proxy_file) {
        (Some(_), Some(_)) => refuse("proxy-file", "give either proxy or proxy-file, not both".to_owned()),
        (Some(url), None) if !is_http_url(url) => {
            refuse("proxy", "expected http://host:port or https://host:port, at most 2048 bytes".to_owned());
        }
        _ => {}
    }
    let format = webhook.format.as_str();
    if !WEBHOOK_FORMATS.contains(&format) {
        refuse(
            "format",
            format!("'{format}' is not a valid format; use one of: {}", WEBHOOK_FORMATS.join(", ")),
        );
    }
    for (index, glob) in webhook.events.iter().enumerate() {
        if !CATALOGUE.iter().any(|row| glob::matches(glob.as_bytes(), row.name.as_bytes())) {
            refuse(
                &format!("events[{index}]"),
                format!(
                    "there is no event '{glob}'; names are as on pub/sub, for example +switch-master or *down"
                ),
            );
        }
    }
    if webhook.filter().is_critical_only() && !webhook.events.is_empty() {
        refuse(
            "severity",
            "critical selects problems, not events; remove events, or add a second webhook".to_owned(),
        );
    }
    if let Some(why) = heartbeat_error(webhook) {
        refuse("heartbeat-seconds", why.to_owned());
    }
    let wanted = [
        ("key-file", webhook.key_file.is_some(), format == "pagerduty", "the integration key, for PagerDuty"),
        ("chat", webhook.chat.is_some(), format == "telegram", "the chat's id or @channel, for Telegram"),
    ];
    for (field, given, needed, what) in wanted {
        if given != needed {
            let verb = if needed { "is needed" } else { "has no meaning" };
            refuse(field, format!("{verb} with format {format}: it is {what}"));
        }
    }
    let templates = usize::from(webhook.template.is_some()) + usize::from(webhook.template_file.is_some());
    if templates != usize::from(format == "template") {
        refuse(
            "template",
            "format template needs either template or template-file, and no other format takes one"
                .to_owned(),
        );
    }
    if webhook.template.as_ref().is_some_and(|text| text.len() > TEMPLATE_BYTES_MAX) {
        refuse("template", format!("longer than {TEMPLATE_BYTES_MAX} bytes, the limit; shorten it"));
    }
    if webhook.headers.len() + webhook.header_files.len() > HEADERS_MAX {
        refuse("headers", format!("more than {HEADERS_MAX}, the limit; remove some"));
    }
    for name in webhook.headers.keys().chain(webhook.header_files.keys()) {
        if let Err(why) = check_header(name, webhook.headers.get(name).map_or("x", String::as_str)) {
            refuse("headers", format!("'{name}': {why}"));
        }
    }
}

fn heartbeat_error(webhook: &WebhookConfig) -> Option<&'static str> {
    let Some(seconds) = webhook.heartbeat_seconds else {
        let is_named = webhook.events.iter().any(|name| name == EventKind::Heartbeat.name());
        return is_named.then_some("is needed for +heartbeat; set it instead of events");
    };
    if !HEARTBEAT_SECONDS.contains(&seconds) {
        Some("expected 1 to 86400")
    } else if webhook.format == "pagerduty" || CHAT_FORMATS.contains(&webhook.format.as_str()) {
        Some(
            "this receiver cannot notice a missing heartbeat; use format generic, cloudevents, alertmanager or template",
        )
    } else if !webhook.events.is_empty() || webhook.severity.is_some() || !webhook.groups.is_empty() {
        Some(
            "a heartbeat webhook gets no events; remove events, severity and groups, or add a second webhook",
        )
    } else {
        None
    }
}

/// Checks that a header has a valid, unreserved name and a printable value.
pub(crate) fn check_header(name: &str, value: &str) -> Result<(), &'static str> {
    let token = |b: u8| b.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(&b);
    if name.is_empty() || name.len() > 128 || !name.bytes().all(token) {
        return Err("is not a valid header name");
    }
    let lower = name.to_ascii_lowercase();
    if RESERVED_HEADERS.contains(&lower.as_str()) || lower.starts_with("webhook-") {
        return Err("is reserved: Vedette sets this header itself");
    }
    if value.is_empty() || value.len() > HEADER_BYTES_MAX || !value.bytes().all(|b| (32..127).contains(&b)) {
        return Err("its value must be 1 to 4096 printable characters");
    }
    Ok(())
}

/// For a digest of the URL. A password may be short enough to guess from one.
pub(crate) fn without_login(url: &str) -> String {
    let (scheme, rest) = url.split_once("://").unwrap_or(("", url));
    let (authority, path) = rest.split_at(rest.find(['/', '?', '#']).unwrap_or(rest.len()));
    format!("{scheme}://{}{path}", authority.rsplit('@').next().unwrap_or_default())
}
