//! Tries a login on a short second connection, because an established link shows nothing about new clients.
//! The link stays open, so a password can be changed on the two sides in any order, and a wrong one is
//! detected before the link needs it.

use super::login::try_login;
use super::{LinkEvent, Links, State};
use crate::base::model::TlsFault;
use crate::base::resp::link::{LinkError, LoginResult};
use crate::base::stdx::time::{Duration, Instant};
use tokio::task::{self, AbortHandle};
use tokio::time::{sleep, timeout};

const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_DELAY: Duration = Duration::from_secs(5);
const SECOND_ATTEMPT_DELAY: Duration = Duration::from_secs(1);
const INTERVAL: Duration = Duration::from_secs(10);
/// With more links, each is checked less often, so that the cost stays constant.
const LINKS_PER_INTERVAL: usize = 100;
/// Older turns are skipped, so that a pause of this process is not followed by a burst of connections.
const CATCH_UP_MAX: Duration = Duration::from_secs(1);

/// A running check, which repeats its attempt until one is accepted. Dropping it cancels the check.
pub(super) struct CredentialCheck {
    task: AbortHandle,
    is_periodic: bool,
}

impl Drop for CredentialCheck {
    fn drop(&mut self) {
        self.task.abort();
    }
}

pub(super) struct LoginAttempt {
    number: u64,
    task: task::Id,
    /// `None` if the server's answer shows nothing.
    result: Option<LoginResult>,
}

/// The last periodic check. The links take turns, so none needs a timer or a task between its checks.
#[derive(Clone, Copy)]
pub(super) struct Turn {
    at: Instant,
    number: u64,
}

impl<K: Ord + Clone> Links<K> {
    /// Starts the periodic checks that are due. An owner that wants them calls this at least once a second.
    /// From the first call on, [`LinkEvent::Tried`] reports each change of [`Self::login_result`].
    pub(crate) fn check_logins(&mut self, now: Instant) {
        let step = INTERVAL / self.links.len().clamp(1, LINKS_PER_INTERVAL) as u32;
        let mut turn = self.last_turn.unwrap_or(Turn { at: now, number: 0 });
        turn.at = turn.at.max(now.earlier_by(step + CATCH_UP_MAX));
        while turn.at + step <= now {
            turn.at = turn.at + step;
            let next = self.links.range(turn.number + 1..).next().or_else(|| self.links.first_key_value());
            let Some((&number, link)) = next else { break };
            turn.number = number;
            if link.credential_check.is_none() {
                self.begin_check(number, true);
            }
        }
        self.last_turn = Some(turn);
    }

    /// The result of the last login with the present credentials, while the link is up.
    pub(crate) fn login_result(&self, key: &K) -> Option<LoginResult> {
        self.links.get(self.numbers.get(key)?)?.login_result
    }

    /// Replaces any running check. Does nothing unless the link is up.
    pub(super) fn begin_check(&mut self, number: u64, is_periodic: bool) {
        let Some(link) = self.links.get_mut(&number).filter(|link| matches!(link.state, State::Up(_))) else {
            return;
        };
        let client_name = format!("sentinel-{}-auth", self.name);
        let (address, auth, route) = (link.address.clone(), link.auth.clone(), link.route.clone());
        let attempts = self.login_attempt_sender.clone();
        let handle = tokio::spawn(async move {
            let mut was_unanswered = false;
            loop {
                let login = try_login(&address, auth.as_ref(), &route, &client_name);
                let result = match timeout(ATTEMPT_TIMEOUT, login).await {
                    Ok(Ok(result)) => result,
                    Ok(Err(LinkError::AuthRefused)) => Some(LoginResult::CredentialsRefused),
                    Ok(Err(LinkError::Rejected(rejection))) => Some(LoginResult::Rejected(rejection)),
                    Ok(Err(LinkError::Tls(fault))) if fault != TlsFault::Broken => {
                        Some(LoginResult::Tls(fault))
                    }
                    // One timeout may be a stall. A longer stall also ends the link, and with it this check.
                    _ if !std::mem::replace(&mut was_unanswered, true) => {
                        sleep(SECOND_ATTEMPT_DELAY).await;
                        continue;
                    }
                    _ => Some(LoginResult::Unanswered),
                };
                // The receiver is dropped only when the process exits.
                let _ = attempts.send(LoginAttempt { number, task: task::id(), result });
                if result.is_some_and(LoginResult::is_accepted) {
                    return;
                }
                sleep(RETRY_DELAY).await;
            }
        });
        link.credential_check = Some(CredentialCheck { task: handle.abort_handle(), is_periodic });
    }

    pub(super) fn on_login_attempt(&mut self, LoginAttempt { number, task, result }: LoginAttempt) {
        let Some(link) = self.links.get_mut(&number) else { return };
        // A cancelled check used other credentials, or belongs to an earlier connection.
        let Some(check) = link.credential_check.as_ref().filter(|check| check.task.id() == task) else {
            return;
        };
        // Without an answer, a periodic check waits for its next turn. Otherwise an expired certificate would
        // make a large fleet repeat thousands of handshakes.
        let answer = result.filter(|it| !matches!(it, LoginResult::Tls(_) | LoginResult::Unanswered));
        if answer.map_or(check.is_periodic, LoginResult::is_accepted) {
            link.credential_check = None;
        }
        self.report_login(number, result);
    }

    pub(super) fn report_login(&mut self, number: u64, result: Option<LoginResult>) {
        let (Some(link), Some(result)) = (self.links.get_mut(&number), result) else { return };
        if link.login_result.replace(result) != Some(result) {
            let accepted = result.is_accepted();
            self.events.push_back(LinkEvent::Tried { peer: link.key.clone(), accepted });
        }
    }
}
