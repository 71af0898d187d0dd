//! Checks new credentials on a separate connection until the server accepts them. The existing connection
//! stays open, so a password can be changed on the two sides in any order, and a wrong one is detected before
//! that connection closes.

use super::{Route, open};
use crate::model::Address;
use crate::sentinel::{Auth, LinkError};
use std::time::Duration;
use tokio::task::AbortHandle;
use tokio::time::{sleep, timeout};

const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_DELAY: Duration = Duration::from_secs(5);

/// A running credential check. Dropping it cancels the check.
pub(super) struct CredentialCheck(AbortHandle);

impl Drop for CredentialCheck {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl CredentialCheck {
    /// Calls `report` after each attempt with whether the server accepted the credentials. It is not called
    /// if the server does not answer.
    pub(super) fn begin(
        (address, route): (Address, Route),
        auth: Option<Auth>,
        client_name: String,
        report: impl Fn(bool) + Send + Sync + 'static,
    ) -> CredentialCheck {
        let task = tokio::spawn(async move {
            loop {
                match timeout(ATTEMPT_TIMEOUT, open(&address, auth.as_ref(), &route, &client_name)).await {
                    Ok(Ok(_)) => return report(true),
                    Ok(Err(LinkError::AuthRefused)) => report(false),
                    _ => {}
                }
                sleep(RETRY_DELAY).await;
            }
        });
        CredentialCheck(task.abort_handle())
    }
}
