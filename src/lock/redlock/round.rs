//! One request sent to several servers, and the replies so far.

use super::{Action, Request};
use crate::base::stdx::tally::{Verdict, majority, verdict};
use crate::base::stdx::time::Instant;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Vote {
    NotAsked,
    Silent,
    Yes,
    No,
    /// The key is missing on this server or holds another client's token.
    Gone,
}

#[derive(Clone, Debug)]
pub(super) struct Round {
    pub(super) id: u64,
    pub(super) started: Instant,
    /// Replies are not awaited beyond this time.
    pub(super) deadline: Instant,
    pub(super) votes: Vec<Vote>,
}

impl Round {
    /// Starts a round by sending `request` to every server selected in `targets`.
    pub(super) fn ask(
        id: u64,
        targets: &[bool],
        (started, deadline): (Instant, Instant),
        (token, request): (&str, &Request),
        actions: &mut Vec<Action>,
    ) -> Round {
        let asked = |(server, asked): (usize, &bool)| {
            if *asked {
                let (token, request) = (token.to_owned(), request.clone());
                actions.push(Action::Ask { server, id, token, request });
                Vote::Silent
            } else {
                Vote::NotAsked
            }
        };
        let vote = targets.iter().enumerate().map(asked).collect();
        Round { id, started, deadline, votes: vote }
    }

    pub(super) fn count(&self, wanted: Vote) -> usize {
        self.votes.iter().filter(|vote| **vote == wanted).count()
    }

    pub(super) fn silent(&self) -> usize {
        self.count(Vote::Silent)
    }

    /// The result against a majority of all servers, asked or not. After the deadline, missing replies count
    /// as no.
    pub(super) fn verdict(&self, now: Instant) -> Verdict {
        let silent = if now >= self.deadline { 0 } else { self.silent() };
        verdict(self.count(Vote::Yes), silent, majority(self.votes.len()))
    }

    pub(super) fn yes(&self) -> Vec<bool> {
        self.votes.iter().map(|vote| *vote == Vote::Yes).collect()
    }
}
