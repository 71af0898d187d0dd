//! Describes an obstacle, and finds the smallest change that removes it by trying changes on the layout.

use super::layout::Layout;
use super::outcome::{Obstacle, Votes, is_lost};
use super::places_of;
use crate::base::model::remedy::{Action, Step};
use crate::base::model::tolerance::{Place, SentinelPlace, enumerate};
use crate::base::model::{Address, WhenDegraded};
use crate::base::stdx::tally::majority;
use crate::sentinel::ledger::Group;

const NEW_REPLICAS_MAX: u16 = 8;

pub(super) struct Case<'a> {
    pub group: &'a Group,
    pub layout: &'a Layout,
    pub sentinels: &'a [SentinelPlace],
    pub lost: &'a [Place],
}

impl Case<'_> {
    pub(crate) fn reason(&self, obstacle: &Obstacle) -> String {
        let Votes { all, left, .. } = Votes::after(self.sentinels, self.lost);
        match obstacle {
            Obstacle::Majority => {
                format!("{left} of {all} voting sentinels would be left, and a majority is {}", majority(all))
            }
            Obstacle::Quorum => format!(
                "{left} voting sentinel(s) would be left, and the quorum is {}",
                self.group.settings.quorum
            ),
            Obstacle::Maintenance => "the group is in maintenance".to_owned(),
            Obstacle::BlastRadius => "blast-radius-percent would hold the failovers".to_owned(),
            Obstacle::Servers(reason) => reason.clone(),
            Obstacle::FailedCheck(finding) | Obstacle::UnfitCandidate(finding) => finding.evidence.clone(),
            Obstacle::Unchecked(candidate) => format!("{candidate} is not known to accept a promotion yet"),
            Obstacle::Election => "too few of the remaining sentinels could vote together".to_owned(),
            Obstacle::Access => "no remaining sentinel could lead with these servers".to_owned(),
        }
    }

    pub(crate) fn remedy(&self, obstacle: &Obstacle) -> Step {
        let (group, votes) = (self.group, Votes::after(self.sentinels, self.lost));
        let mut left = group.instances().filter(|at| self.is_left(at)).peekable();
        if left.peek().is_some() && left.all(|at| group.is_standby(at)) {
            return Step::new(Action::Recover, "Only the standby site would be left; it takes over with")
                .command(&["takeover", "--main-site-is-down"]);
        }
        let outside = self
            .sentinels
            .iter()
            .filter(|it| it.voter && !is_lost(self.lost, &it.address, it.zone.as_deref()));
        let down = Vec::from_iter(outside.filter(|it| !it.reachable).map(|it| it.id));
        let possible = votes.left + down.len();
        let start = || Step::new(Action::Start, format!("Start sentinel {}", enumerate(&down, "and")));
        let step = match obstacle {
            Obstacle::Servers(_) => return self.change_of_servers(),
            Obstacle::FailedCheck(finding) | Obstacle::UnfitCandidate(finding) => {
                return finding.steps.first().cloned().unwrap_or_default();
            }
            Obstacle::Unchecked(_) => return Step::new(Action::Wait, "Ask again in a few seconds"),
            Obstacle::Election | Obstacle::Access => {
                Step::new(Action::Inspect, "Remove the cause that is shown by").command(&["status"])
            }
            Obstacle::Majority if possible >= majority(votes.all) => start(),
            Obstacle::Majority => {
                let needed = (votes.all + 1).saturating_sub(2 * possible);
                let text = format!(
                    "Add {needed} sentinel(s) outside {}, for example on witness hosts",
                    self.places()
                );
                Step::new(Action::Replace, text)
            }
            Obstacle::Quorum if possible >= group.settings.quorum => start(),
            Obstacle::Quorum => self.set("Lower the quorum with", "quorum", &votes.left.to_string()),
            Obstacle::Maintenance => {
                Step::new(Action::Configure, "End it with").command(&["resume", &group.name])
            }
            Obstacle::BlastRadius => {
                Step::new(Action::Configure, "Spread the masters, or raise blast-radius-percent")
            }
        };
        match self.layout.survives(self.lost) {
            true => step,
            false => step.then(&format!("; also {}", self.change_of_servers().clause())),
        }
    }

    fn change_of_servers(&self) -> Step {
        let (layout, lost, name) = (self.layout, self.lost, &self.group.name);
        let replicas = || layout.group().local_replicas().filter(|at| self.is_left(at));
        if layout.survives(lost) {
            let is_away = |at: &&Address| {
                self.group.down.contains(at) || !self.group.sync_set().members.contains_key(at)
            };
            return match Vec::from_iter(replicas().filter(is_away)) {
                away if away.is_empty() => {
                    Step::new(Action::Other, "Remove that cause; the layout itself survives this loss")
                }
                away => Step::new(Action::Start, format!("Bring {} back into sync", enumerate(&away, "and")))
                    .on(away),
            };
        }
        // A change must not give up one tolerance for another.
        let survived = Vec::from_iter(
            places_of(layout.group()).into_iter().map(|it| [it]).filter(|it| layout.survives(it)),
        );
        let helps =
            |changed: Layout| changed.survives(lost) && survived.iter().all(|it| changed.survives(it));
        let mut quorums =
            std::iter::once(None).chain((1..=layout.group().local_replicas().count()).map(Some));
        if let Some(quorum) =
            quorums.find(|quorum| helps(layout.with(|it| it.settings.policy.sync_quorum = *quorum)))
        {
            return self.set(
                "Run",
                "sync-quorum",
                &quorum.map_or("auto".to_owned(), |quorum| quorum.to_string()),
            );
        }
        if !self.is_left(&self.group.master)
            && replicas().next().is_some()
            && !replicas().any(|at| layout.is_eligible(at))
        {
            let text = format!(
                "Let {} be promoted: raise its replica-priority, or end its maintenance",
                enumerate(replicas(), "or")
            );
            return Step::new(Action::Configure, text);
        }
        let with_master = |to: &Address| {
            layout.with(|it| {
                it.replicas.remove(to);
                it.replicas.insert(std::mem::replace(&mut it.master, to.clone()));
            })
        };
        if let Some(to) = replicas().find(|to| layout.is_eligible(to) && helps(with_master(to))) {
            return Step::new(Action::Configure, "Move the master with").command(&[
                "failover",
                name,
                "--to",
                &to.to_string(),
            ]);
        }
        let with_new = |count: u16| {
            layout.with(|it| {
                // The new replicas are in the master's site.
                it.replicas = it
                    .local_replicas()
                    .cloned()
                    .chain((0..count).map(|port| Address::new("-", port)))
                    .collect();
                it.settings.standby_zone = None;
            })
        };
        let Some(count) = (1..=NEW_REPLICAS_MAX).find(|count| with_new(*count).survives(lost)) else {
            return self.set(
                &format!("Add replicas outside {}, and run", self.places()),
                "sync-quorum",
                "auto",
            );
        };
        let add = format!("Add {count} replica(s) outside {}", self.places());
        match helps(layout.with(|it| it.settings.when_degraded = WhenDegraded::Continue)) {
            true => self.set(
                &format!("{add}, or accept writes that no replica confirms with"),
                "when-degraded",
                "continue",
            ),
            false => Step::new(Action::Replace, add),
        }
    }

    fn set(&self, lead: &str, key: &str, value: &str) -> Step {
        Step::new(Action::Configure, lead).command(&["config", "set", &self.group.name, key, value])
    }

    fn is_left(&self, server: &Address) -> bool {
        !is_lost(self.lost, server, self.group.zone(server))
    }

    fn places(&self) -> String {
        enumerate(self.lost, "and")
    }
}
