//! The list of events, from the event catalogue and the default filters of the webhook formats.

use super::{Page, code, sentence, table};
use crate::base::config::webhook::WebhookConfig;
use crate::base::model::event::{CATALOGUE, Event, EventKind};
use crate::monitoring::alerts::delivery::is_sent_by_default;

/// The name of each class of receivers on the page, and one format of that class.
const RECEIVERS: [(&str, &str); 3] = [("pager", "pagerduty"), ("chat", "slack"), ("generic", "generic")];

fn receives(receiver: &str, format: &str, kind: EventKind) -> bool {
    let webhook = WebhookConfig { format: format.to_owned(), ..WebhookConfig::new("hook", "") };
    // The payload of `+webhook-test` names the webhook that gets it.
    let event = Event { id: 1, payload: webhook.name.clone(), ..Event::local(kind, 0) };
    webhook.filter().wants(&event) && (receiver == "generic" || is_sent_by_default(kind, receiver == "pager"))
}

#[test]
fn events_page_is_current() {
    let mut catalogue = CATALOGUE.to_vec();
    // This order puts the end of a condition after its start.
    catalogue.sort_by_key(|row| (&row.name[1..], row.name));
    Page::read("docs/reference/events.md").check(|_| {
        let rows = catalogue.iter().map(|row| {
            let receivers =
                RECEIVERS.iter().filter(|(receiver, format)| receives(receiver, format, row.kind));
            let receivers = Vec::from_iter(receivers.map(|(receiver, _)| *receiver)).join(", ");
            let severity = format!("{:?}", row.severity).to_lowercase();
            [code(row.name), severity, receivers, sentence(row.summary)]
        });
        table(["Event", "Severity", "Sent by default to", "Meaning"], rows)
    });
}
