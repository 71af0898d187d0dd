//! Connects to the receiver of each webhook at intervals, so that a broken path is known before an alert needs it.

use super::webhook_client::WebhookClient;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::{AbortHandle, JoinSet};

const INTERVAL: Duration = Duration::from_secs(60);
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

struct Checked {
    webhook: String,
    client: Arc<WebhookClient>,
    error: Option<String>,
}

#[derive(Default)]
pub(super) struct ConnectionChecks {
    running: JoinSet<Checked>,
    by_webhook: BTreeMap<String, AbortHandle>,
}

impl ConnectionChecks {
    /// Checks at once, and replaces the check that uses an earlier client.
    pub(super) fn start(&mut self, webhook: String, client: Arc<WebhookClient>) {
        self.schedule(webhook, client, Duration::ZERO);
    }

    pub(super) fn has_started(&self) -> bool {
        !self.by_webhook.is_empty()
    }

    /// Waits for a result: the webhook's name, and the error if there is one. Safe to cancel.
    pub(super) async fn next(&mut self) -> Option<(String, Option<String>)> {
        loop {
            let Ok((id, checked)) = self.running.join_next_with_id().await? else { continue };
            let Checked { webhook, client, error } = checked;
            if self.by_webhook.get(&webhook).is_some_and(|latest| latest.id() == id) {
                self.schedule(
                    webhook.clone(),
                    client,
                    if error.is_some() { RETRY_INTERVAL } else { INTERVAL },
                );
                return Some((webhook, error));
            }
        }
    }

    fn schedule(&mut self, webhook: String, client: Arc<WebhookClient>, delay: Duration) {
        let name = webhook.clone();
        let check = self.running.spawn(async move {
            tokio::time::sleep(delay).await;
            let error = client.check_connection().await.err();
            Checked { webhook, client, error }
        });
        if let Some(earlier) = self.by_webhook.insert(name, check) {
            earlier.abort();
        }
    }
}
