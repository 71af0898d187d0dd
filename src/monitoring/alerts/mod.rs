//! Webhook alerts: request formats, allowed destinations and the delivery queue. Performs no I/O; the daemon
//! sends the requests.
//!
//! Each event is delivered at least once, in order per webhook, and always with the same id. A dead receiver
//! does not delay others. Secrets are never printed.
//!
//! To add a vendor, add a module with a body function and a row in [`FORMATS`].

mod alertmanager;
mod cloudevents;
pub mod delivery;
pub mod destination_guard;
mod discord;
pub mod error_body;
mod generic;
mod pagerduty;
mod problems;
mod render;
pub(crate) mod retry;
mod signature;
mod slack;
pub(crate) mod target;
mod teams;
mod telegram;
mod template;

use crate::base::model::event::{Event, EventKind};
use crate::base::model::webhook_path::TEST_SENDER;
use crate::base::stdx::time::Wall;
use problems::Problems;
use std::collections::BTreeSet;
use std::fmt;
pub use target::{Endpoint, Files, Secret, Target};

/// Receivers whose protocol needs more than one body for each event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Vendor {
    Alertmanager,
    Discord,
    PagerDuty,
    Other,
}

/// A webhook body format.
pub struct Format {
    /// The value of a webhook's `format` key.
    pub name: &'static str,
    pub content_type: &'static str,
    pub body: fn(&AlertContext<'_>) -> Result<Vec<u8>, String>,
    /// Whether requests carry the Standard Webhooks headers. Vendor-specific receivers ignore them.
    pub standard: bool,
}

const JSON: &str = "application/json";

/// One row per vendor.
pub const FORMATS: &[Format] = &[
    Format { name: "generic", content_type: JSON, body: generic::body, standard: true },
    Format {
        name: "cloudevents",
        content_type: "application/cloudevents+json; charset=utf-8",
        body: cloudevents::body,
        standard: true,
    },
    Format { name: "slack", content_type: JSON, body: slack::body, standard: false },
    Format { name: "teams", content_type: JSON, body: teams::body, standard: false },
    Format { name: "discord", content_type: JSON, body: discord::body, standard: false },
    Format { name: "pagerduty", content_type: JSON, body: pagerduty::body, standard: false },
    Format { name: "alertmanager", content_type: JSON, body: alertmanager::body, standard: false },
    Format { name: "telegram", content_type: JSON, body: telegram::body, standard: false },
    Format { name: "template", content_type: JSON, body: template::body, standard: true },
];

/// The input of a format: the event, its cluster and its target.
pub struct AlertContext<'a> {
    pub event: &'a Event,
    pub cluster: &'a str,
    pub target: &'a Target,
}

impl AlertContext<'_> {
    /// Stable per event and cluster. The dot separates the signed parts and so must not occur in it.
    fn id(&self) -> String {
        // Events that are not committed all have the id 0, and receivers must not take them for duplicates.
        if self.event.id == 0 {
            let sender = self.event.detail("sender").unwrap_or("leader");
            return format!("evt_{}_{sender}-{}_0", self.plain_cluster(), self.event.at_ms);
        }
        format!("evt_{}_{}", self.plain_cluster(), self.event.id)
    }

    fn plain_cluster(&self) -> String {
        let plain = |c: char| if c.is_ascii_alphanumeric() || c == '-' { c } else { '-' };
        self.cluster.chars().map(plain).take(64).collect()
    }
}

/// A POST to the target's endpoint. Header names are lower case. `Debug` omits the content, because a header
/// may hold a password.
#[derive(Clone, PartialEq, Eq)]
pub struct HttpRequest {
    pub headers: Vec<(String, String)>,
    pub body: Vec<u8>,
}

impl fmt::Debug for HttpRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "HttpRequest({} headers, {} bytes)", self.headers.len(), self.body.len())
    }
}

/// Builds the request for `event`. Apart from the timestamp, the signature and Alertmanager's end times, it
/// is identical for every attempt and on every node. An error, such as a failing template, is therefore
/// permanent.
pub fn request(event: &Event, target: &Target, cluster: &str, at: Wall) -> Result<HttpRequest, String> {
    // A program may reject a known id that comes with another body, so only people see which sentinel sends a test.
    let anonymous = (target.format.standard && event.kind == EventKind::WebhookTest).then(|| {
        let details = event.details.iter().filter(|(name, _)| name != TEST_SENDER).cloned().collect();
        Event { details, ..event.clone() }
    });
    let event = anonymous.as_ref().unwrap_or(event);
    let context = AlertContext { event, cluster, target };
    let body = match target.vendor() {
        Vendor::Alertmanager => alertmanager::body_at(&context, &BTreeSet::new(), &Problems::default(), at),
        _ => (target.format.body)(&context)?,
    };
    let HttpRequest { mut headers, body } = unsigned_request(target, body);
    if target.format.standard {
        let id = context.id();
        let seconds = at.as_millis() / 1000;
        let signature = signature::header(&target.secrets, &id, seconds, &body);
        headers.push(("webhook-id".to_owned(), id));
        headers.push(("webhook-timestamp".to_owned(), seconds.to_string()));
        headers.extend(signature.map(|signature| ("webhook-signature".to_owned(), signature)));
    }
    Ok(HttpRequest { headers, body })
}

fn unsigned_request(target: &Target, body: Vec<u8>) -> HttpRequest {
    let mut headers = vec![
        ("content-type".to_owned(), target.format.content_type.to_owned()),
        ("user-agent".to_owned(), concat!("vedette/", env!("CARGO_PKG_VERSION")).to_owned()),
    ];
    for (name, value) in &target.headers {
        headers.retain(|(known, _)| known != name);
        headers.push((name.clone(), value.reveal().to_owned()));
    }
    HttpRequest { headers, body }
}

#[cfg(test)]
mod cluster_tests;
#[cfg(test)]
mod tests;
