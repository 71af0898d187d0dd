//! Errors on the agent's links, and how they are logged.

use super::{Action, Agent, Peer};
use crate::base::resp::RedisError;

/// Why a link to the server or a sentinel is unusable.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LinkProblem {
    pub text: String,
    /// The peer is reachable but rejects this agent's configuration.
    pub refuses: bool,
    /// The peer accepted the connection and closed it. An exiting process does that once; one that requires
    /// TLS does it every time.
    pub hangs_up: bool,
}

/// This many consecutive closed connections count as a rejection.
const HANG_UPS_MAX: u32 = 3;

impl LinkProblem {
    pub(super) fn timeout() -> LinkProblem {
        LinkProblem { text: "it does not answer".into(), refuses: false, hangs_up: false }
    }

    pub(super) fn from_reply(error: &str) -> LinkProblem {
        let refuses =
            !matches!(RedisError::of(error), RedisError::NoQuorum | RedisError::Loading | RedisError::Busy);
        LinkProblem { text: error.to_owned(), refuses, hangs_up: false }
    }
}

impl Agent {
    /// True if no lease was ever granted and every sentinel that replied rejects the agent. If none replies,
    /// this host may be partitioned, which is not a misconfiguration.
    pub(super) fn is_misconfigured(&self) -> bool {
        let answers = |refused: bool| self.sentinels.iter().any(|link| link.refused == Some(refused));
        !self.had_lease && answers(true) && !answers(false)
    }

    /// Records a link error. Logs only errors that need an operator, because sentinel outages are routine.
    pub(super) fn record_error(&mut self, peer: Peer, problem: LinkProblem, actions: &mut Vec<Action>) {
        let LinkProblem { text, refuses, hangs_up } = problem.clone();
        let link = self.link(peer);
        link.hang_ups = if hangs_up { link.hang_ups + 1 } else { 0 };
        let refuses = refuses || link.hang_ups >= HANG_UPS_MAX;
        link.error = Some(problem);
        if refuses {
            link.refused = Some(true);
        }
        match peer {
            Peer::Server => {
                let text = format!("the server at {} cannot be reached: {text}", self.plan.server);
                self.log_once(peer, text, actions);
            }
            Peer::Sentinel(index) if refuses => {
                let text = format!("the sentinel at {} refuses: {text}", self.plan.sentinels[index]);
                self.log_once(peer, text, actions);
            }
            Peer::Sentinel(_) => {}
        }
    }

    pub(super) fn log_once(&mut self, peer: Peer, text: String, actions: &mut Vec<Action>) {
        let last_logged = &mut self.link(peer).last_logged;
        if last_logged.as_ref() != Some(&text) {
            *last_logged = Some(text.clone());
            actions.push(Action::Log { warning: true, text });
        }
    }

    /// The sentinel link errors as a message suffix, ` (10.0.0.1:26379: ...; ...)`. Empty if there are none.
    pub(super) fn reasons(&self) -> String {
        let lines = self.plan.sentinels.iter().zip(&self.sentinels);
        let known = lines.filter_map(|(at, link)| Some(format!("{at}: {}", link.error.as_ref()?.text)));
        match known.collect::<Vec<_>>().join("; ") {
            text if text.is_empty() => text,
            text => format!(" ({text})"),
        }
    }
}
