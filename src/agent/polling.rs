//! The agent's polling of the server and the sentinels, and handling of their replies.

use super::problem::LinkProblem;
use super::{Action, Agent, DIAL_PACE, Peer, PendingRequest, RequestKind};
use crate::model::Address;
use crate::resp::Reply;
use crate::stdx::time::{Duration, Instant};

/// Duration of a fence that is not renewed: long enough for systemd to restart a dead agent, short enough
/// that a server without an agent recovers.
const FENCE: Duration = Duration::from_secs(60);

impl Agent {
    pub(super) fn poll_interval(&self) -> Duration {
        (self.plan.lease / 5).clamp(Duration::from_millis(20), Duration::from_secs(1))
    }

    pub(super) fn reply_timeout(&self) -> Duration {
        (self.plan.lease / 2).max(Duration::from_millis(50))
    }

    pub(super) fn poll(&mut self, now: Instant, whom: Peer, actions: &mut Vec<Action>) {
        let (pace, patience) = (self.poll_interval(), self.reply_timeout());
        let line = self.link(whom);
        if !line.up {
            if line.next_dial <= now {
                line.next_dial = now + patience.max(DIAL_PACE);
                actions.push(Action::Dial { whom, timeout: patience });
            }
            return;
        }
        if line.asked.first().is_some_and(|asked| now.since(asked.at) >= patience) {
            // The peer vanished without closing the connection.
            line.asked.clear();
            line.up = false;
            line.next_dial = now + DIAL_PACE;
            line.error = Some(LinkProblem::timeout());
            actions.push(Action::Hangup(whom));
            return;
        }
        if line.next_ask <= now {
            line.next_ask = now + pace;
            let question = if whom == Peer::Server { RequestKind::Role } else { RequestKind::Vouch };
            if !line.asked.iter().any(|asked| asked.question == question) {
                self.ask(now, whom, question, actions);
            }
        }
    }

    pub(super) fn ask(&mut self, now: Instant, whom: Peer, question: RequestKind, actions: &mut Vec<Action>) {
        let args: Vec<String> = match question {
            RequestKind::Role => vec!["ROLE".into()],
            RequestKind::Fence => {
                vec!["CLIENT".into(), "PAUSE".into(), FENCE.as_millis().to_string(), "WRITE".into()]
            }
            RequestKind::Release => vec!["CLIENT".into(), "UNPAUSE".into()],
            RequestKind::Vouch => {
                let Address { host, port } = self.plan.announced.clone();
                let group = self.plan.group.clone();
                vec!["SENTINEL".into(), "VOUCH".into(), group, host, port.to_string()]
            }
        };
        let id = self.next_id;
        self.next_id += 1;
        let line = self.link(whom);
        if line.up {
            line.asked.push(PendingRequest { id, question, at: now });
            let argv = args.into_iter().map(String::into_bytes).collect();
            actions.push(Action::Send { whom, id, argv });
        }
    }

    pub(super) fn replied(
        &mut self,
        now: Instant,
        whom: Peer,
        id: u64,
        reply: &Reply,
        actions: &mut Vec<Action>,
    ) {
        let line = self.link(whom);
        let Some(at) = line.asked.iter().position(|asked| asked.id == id) else { return };
        // Replies arrive in request order.
        let Some(asked) = line.asked.drain(..=at).next_back() else { return };
        match asked.question {
            RequestKind::Vouch => match reply.error() {
                Some(error) => {
                    line.refused = Some(false);
                    self.record_error(whom, LinkProblem::from_reply(error), actions);
                }
                None => {
                    (line.error, line.refused, line.last_logged) = (None, Some(false), None);
                    self.on_lease_reply(now, asked.at, reply, actions);
                }
            },
            RequestKind::Role => {
                let role = reply.as_array().and_then(|items| items.first()?.as_str());
                self.replica = role.is_some_and(|role| role == "slave" || role == "replica");
            }
            RequestKind::Fence | RequestKind::Release => {
                let fences = asked.question == RequestKind::Fence;
                if let Some(error) = reply.error() {
                    let text = format!("the server rejects CLIENT PAUSE: {error}; it cannot be fenced");
                    self.log_once(whom, text, actions);
                } else if !fences {
                    self.held_until = None;
                } else if self.fenced {
                    self.held_until = Some(asked.at + FENCE);
                    if !std::mem::replace(&mut self.fence_logged, true) {
                        let text = format!(
                            "no sentinel grants a lease to {}: its writes are paused{}",
                            self.plan.announced,
                            self.reasons()
                        );
                        actions.push(Action::Tell { warning: true, text });
                    }
                }
            }
        }
    }
}
