//! The agent's polling of the server and the sentinels, and handling of their replies.

use super::problem::Trouble;
use super::{Action, Agent, Asked, DIAL_PACE, Question, Whom};
use crate::model::Address;
use crate::resp::Reply;
use crate::stdx::time::{Duration, Instant};

/// Duration of a fence that is not renewed: long enough for systemd to restart a dead agent, short enough
/// that a server without an agent recovers.
const FENCE: Duration = Duration::from_secs(60);

impl Agent {
    pub(super) fn pace(&self) -> Duration {
        (self.plan.lease / 5).clamp(Duration::from_millis(20), Duration::from_secs(1))
    }

    pub(super) fn patience(&self) -> Duration {
        (self.plan.lease / 2).max(Duration::from_millis(50))
    }

    pub(super) fn keep_asking(&mut self, now: Instant, whom: Whom, actions: &mut Vec<Action>) {
        let (pace, patience) = (self.pace(), self.patience());
        let line = self.line(whom);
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
            line.trouble = Some(Trouble::silence());
            actions.push(Action::Hangup(whom));
            return;
        }
        if line.next_ask <= now {
            line.next_ask = now + pace;
            let question = if whom == Whom::Server { Question::Role } else { Question::Vouch };
            if !line.asked.iter().any(|asked| asked.question == question) {
                self.ask(now, whom, question, actions);
            }
        }
    }

    pub(super) fn ask(&mut self, now: Instant, whom: Whom, question: Question, actions: &mut Vec<Action>) {
        let words: Vec<String> = match question {
            Question::Role => vec!["ROLE".into()],
            Question::Fence => {
                vec!["CLIENT".into(), "PAUSE".into(), FENCE.as_millis().to_string(), "WRITE".into()]
            }
            Question::Release => vec!["CLIENT".into(), "UNPAUSE".into()],
            Question::Vouch => {
                let Address { host, port } = self.plan.announced.clone();
                let group = self.plan.group.clone();
                vec!["SENTINEL".into(), "VOUCH".into(), group, host, port.to_string()]
            }
        };
        let id = self.next_id;
        self.next_id += 1;
        let line = self.line(whom);
        if line.up {
            line.asked.push(Asked { id, question, at: now });
            let argv = words.into_iter().map(String::into_bytes).collect();
            actions.push(Action::Send { whom, id, argv });
        }
    }

    pub(super) fn replied(
        &mut self,
        now: Instant,
        whom: Whom,
        id: u64,
        reply: &Reply,
        actions: &mut Vec<Action>,
    ) {
        let line = self.line(whom);
        let Some(at) = line.asked.iter().position(|asked| asked.id == id) else { return };
        // Answers come in order.
        let Some(asked) = line.asked.drain(..=at).next_back() else { return };
        match asked.question {
            Question::Vouch => match reply.error() {
                Some(error) => {
                    line.refused = Some(false);
                    self.suffer(whom, Trouble::answered(error), actions);
                }
                None => {
                    (line.trouble, line.refused, line.told) = (None, Some(false), None);
                    self.vouched(now, asked.at, reply, actions);
                }
            },
            Question::Role => {
                let role = reply.as_array().and_then(|items| items.first()?.as_str());
                self.replica = role.is_some_and(|role| role == "slave" || role == "replica");
            }
            Question::Fence | Question::Release => {
                let fences = asked.question == Question::Fence;
                if let Some(error) = reply.error() {
                    let text = format!("the server rejects CLIENT PAUSE: {error}; it cannot be fenced");
                    self.tell_once(whom, text, actions);
                } else if !fences {
                    self.held_until = None;
                } else if self.fenced {
                    self.held_until = Some(asked.at + FENCE);
                    if !std::mem::replace(&mut self.fence_told, true) {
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
