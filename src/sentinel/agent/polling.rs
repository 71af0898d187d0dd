//! The agent's polling of the server and the sentinels, and handling of their replies.

use super::problem::LinkProblem;
use super::{Action, Agent, Peer, PendingRequest, RECONNECT_DELAY, RequestKind};
use crate::base::model::Address;
use crate::base::resp::Reply;
use crate::base::stdx::time::{Duration, Instant};

/// Duration of a fence that is not renewed: long enough for systemd to restart a dead agent, short enough
/// that a server without an agent recovers.
const FENCE_DURATION: Duration = Duration::from_secs(60);

impl Agent {
    pub(super) fn poll_interval(&self) -> Duration {
        (self.lease / 5).clamp(Duration::from_millis(20), Duration::from_secs(1))
    }

    pub(super) fn reply_timeout(&self) -> Duration {
        (self.plan.lease / 2).max(Duration::from_millis(50))
    }

    pub(super) fn poll(&mut self, now: Instant, peer: Peer, actions: &mut Vec<Action>) {
        let (interval, patience) = (self.poll_interval(), self.reply_timeout());
        let link = self.link(peer);
        if !link.up {
            if link.next_dial <= now {
                link.next_dial = now + patience.max(RECONNECT_DELAY);
                actions.push(Action::Dial { peer, timeout: patience });
            }
            return;
        }
        if link.pending.first().is_some_and(|asked| now.since(asked.at) >= patience) {
            // The peer vanished without closing the connection.
            link.pending.clear();
            link.up = false;
            link.next_dial = now + RECONNECT_DELAY;
            link.error = Some(LinkProblem::timeout());
            actions.push(Action::Hangup(peer));
            return;
        }
        if link.next_poll <= now {
            link.next_poll = now + interval;
            let question = if peer == Peer::Server { RequestKind::Role } else { RequestKind::Vouch };
            if !link.pending.iter().any(|asked| asked.kind == question) {
                self.send_request(now, peer, question, actions);
            }
        }
    }

    pub(super) fn send_request(
        &mut self,
        now: Instant,
        peer: Peer,
        question: RequestKind,
        actions: &mut Vec<Action>,
    ) {
        let args: Vec<String> = match question {
            RequestKind::Role => vec!["ROLE".into()],
            RequestKind::Fence => {
                vec!["CLIENT".into(), "PAUSE".into(), FENCE_DURATION.as_millis().to_string(), "WRITE".into()]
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
        let link = self.link(peer);
        if link.up {
            link.pending.push(PendingRequest { id, kind: question, at: now });
            let argv = args.into_iter().map(String::into_bytes).collect();
            actions.push(Action::Send { peer, id, argv });
        }
    }

    pub(super) fn on_reply(
        &mut self,
        now: Instant,
        peer: Peer,
        id: u64,
        reply: &Reply,
        actions: &mut Vec<Action>,
    ) {
        let link = self.link(peer);
        let Some(at) = link.pending.iter().position(|asked| asked.id == id) else { return };
        // Replies arrive in request order.
        let Some(asked) = link.pending.drain(..=at).next_back() else { return };
        match asked.kind {
            RequestKind::Vouch => match reply.error() {
                Some(error) => {
                    link.refused = Some(false);
                    self.record_error(peer, LinkProblem::from_reply(error), actions);
                }
                None => {
                    (link.error, link.refused, link.last_logged) = (None, Some(false), None);
                    self.on_lease_reply(now, peer, asked.at, reply, actions);
                }
            },
            RequestKind::Role => {
                let role = reply.as_array().and_then(|items| items.first()?.as_str());
                self.replica = role.is_some_and(|role| role == "slave" || role == "replica");
                if std::mem::replace(&mut self.was_replica, self.replica) && !self.replica {
                    self.promoted_at = Some(now);
                    self.sentinels.iter_mut().for_each(|link| link.next_poll = now);
                }
            }
            RequestKind::Fence | RequestKind::Release => {
                let fences = asked.kind == RequestKind::Fence;
                if let Some(error) = reply.error() {
                    let text = format!("the server rejects CLIENT PAUSE: {error}; it cannot be fenced");
                    self.log_once(peer, text, actions);
                } else if !fences {
                    self.held_until = None;
                } else if self.fenced {
                    self.held_until = Some(asked.at + FENCE_DURATION);
                    if !std::mem::replace(&mut self.fence_logged, true) {
                        let text = format!(
                            "no sentinel grants a lease to {}: its writes are paused{}",
                            self.plan.announced,
                            self.reasons()
                        );
                        actions.push(Action::Log { warning: true, text });
                    }
                }
            }
        }
    }
}
