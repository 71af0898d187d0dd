//! The additional checks of a drill on a cluster: the other shards, and the interrupted slot move.

use super::evaluate::{abbreviated_list, longest};
use super::{Attempt, LossRule, figure};
use crate::base::model::Address;
use crate::base::model::cluster::status::{MoveState, MoveStatus};
use crate::base::model::drill::Check;
use crate::base::resp::RedisError;
use std::collections::BTreeSet;

/// What a drill observed outside the shard whose master it killed.
#[derive(Clone, Debug)]
pub(crate) struct ClusterRecord {
    pub(crate) fault_us: u64,
    /// One writer for each other shard, on a slot that does not move.
    pub(crate) other_shards: Vec<WriterRecord>,
    pub(crate) slot_move: Option<MoveRecord>,
    /// Why the cluster has not recovered.
    pub(crate) problem: Option<String>,
}

/// A client that appended unique numbers to one list.
#[derive(Clone, Debug)]
pub(crate) struct WriterRecord {
    /// The shard that owned the list at the start.
    pub(crate) shard: String,
    pub(crate) rule: LossRule,
    /// The fault interrupts this shard too, so its writes only have to resume.
    pub(crate) may_fail: bool,
    pub(crate) attempts: Vec<Attempt>,
    /// The list at the end. `None` if it could not be read.
    pub(crate) stored: Option<Vec<u64>>,
}

#[derive(Clone, Debug)]
pub(crate) struct MoveRecord {
    /// The move's last reported state.
    pub(crate) status: Option<MoveStatus>,
    /// The number of keys written to the slots before the move, not counting the writer's list.
    pub(crate) keys: u64,
    pub(crate) on_source: Vec<MovedKeys>,
    pub(crate) on_target: Vec<MovedKeys>,
    pub(crate) writer: WriterRecord,
}

/// What one server holds in the moved slots. The counts are `None` if it could not be read.
#[derive(Clone, Debug)]
pub(crate) struct MovedKeys {
    pub(crate) server: Address,
    pub(crate) total: Option<u64>,
    /// Keys written before the move that have the right value.
    pub(crate) intact: Option<u64>,
}

pub(crate) fn checks(record: &ClusterRecord) -> Vec<Check> {
    let others = &record.other_shards;
    let gap = others.iter().filter_map(|writer| writer.gap_us(record.fault_us)).max().unwrap_or(0);
    let confirmed: usize = others.iter().map(|writer| writer.confirmed().count()).sum();
    let adjective = others.first().map_or("confirmed", |writer| writer.rule.adjective());
    let may_fail = others.iter().any(|writer| writer.may_fail);
    let service = if may_fail { "take writes again" } else { "returned no error" };
    let mut checks = vec![
        check(
            "other-shards-serve",
            others.iter().filter_map(|writer| writer.service_problem(record.fault_us)).collect(),
            format!("the other shards {service}; their longest gap was {}", figure(gap)),
        ),
        check(
            "other-shards-data",
            others
                .iter()
                .filter_map(|writer| writer.data_problem(&format!("shard {}", writer.shard)))
                .collect(),
            format!("all {confirmed} {adjective} writes to the other shards are stored once"),
        ),
    ];
    if let Some(slot_move) = &record.slot_move {
        checks.extend(slot_move.checks(record.fault_us));
    }
    checks.push(check(
        "cluster-recovered",
        record
            .problem
            .iter()
            .map(|problem| format!("the cluster did not recover in time: {problem}"))
            .collect(),
        "every shard is serving, and every server has the current slot map".to_owned(),
    ));
    checks
}

/// Passes with the detail `success` if there are no problems.
fn check(name: &str, problems: Vec<String>, success: String) -> Check {
    let passed = problems.is_empty();
    let detail = if passed { success } else { abbreviated_list(problems.iter()) };
    Check { name: name.to_owned(), passed, detail }
}

impl WriterRecord {
    fn confirmed(&self) -> impl Iterator<Item = &Attempt> {
        self.attempts.iter().filter(|attempt| self.rule.confirmed_us(attempt).is_some())
    }

    fn errors(&self) -> impl Iterator<Item = &str> {
        self.attempts.iter().filter_map(|attempt| attempt.error.as_deref())
    }

    /// `None` if no write was acknowledged after the fault.
    fn gap_us(&self, fault_us: u64) -> Option<u64> {
        longest(self.attempts.iter().filter_map(|attempt| attempt.acknowledged_us), fault_us).map(|gap| gap.0)
    }

    fn service_problem(&self, fault_us: u64) -> Option<String> {
        let has_resumed = self.attempts.last().is_some_and(|last| last.error.is_none());
        if let Some(first) = self.errors().next()
            && !(self.may_fail && has_resumed)
        {
            return Some(format!(
                "{} writes to shard {} failed (first: {first})",
                self.errors().count(),
                self.shard
            ));
        }
        let is_silent = self.gap_us(fault_us).is_none();
        is_silent.then(|| format!("shard {} acknowledged no write after the fault", self.shard))
    }

    fn data_problem(&self, place: &str) -> Option<String> {
        let Some(stored) = &self.stored else { return Some(format!("the writes to {place} cannot be read")) };
        let distinct: BTreeSet<u64> = stored.iter().copied().collect();
        let lost = self.confirmed().filter(|attempt| !distinct.contains(&attempt.number)).count();
        let duplicates = stored.len() - distinct.len();
        (lost + duplicates > 0).then(|| {
            format!(
                "of the writes to {place}, {lost} {} ones are lost and {duplicates} are duplicated",
                self.rule.adjective()
            )
        })
    }
}

impl MoveRecord {
    fn checks(&self, fault_us: u64) -> [Check; 4] {
        let attempts = self.status.as_ref().map_or(0, |status| status.attempts);
        let gap = self.writer.gap_us(fault_us);
        let mut write_problems = Vec::from_iter(self.writer.data_problem("the moved slots"));
        if self.writer.attempts.last().is_none_or(|last| last.acknowledged_us.is_none()) || gap.is_none() {
            write_problems.push("writes to the moved slots did not resume".to_owned());
        }
        let is_ask = |error: &&str| matches!(RedisError::of(error), RedisError::Ask | RedisError::TryAgain);
        let asks = self.writer.errors().filter(is_ask).count();
        [
            check(
                "move-finished",
                Vec::from_iter(self.outcome_problem()),
                format!("the move was committed without intervention, in attempt {attempts}"),
            ),
            check(
                "moved-keys",
                self.key_problems(),
                format!(
                    "all {} keys are on every server of the target, and none is on the source",
                    self.keys
                ),
            ),
            check(
                "moved-writes",
                write_problems,
                format!(
                    "all {} {} writes to the moved slots are stored once; their longest gap was {}",
                    self.writer.confirmed().count(),
                    self.writer.rule.adjective(),
                    figure(gap.unwrap_or(0))
                ),
            ),
            check(
                "no-ask-or-tryagain",
                Vec::from_iter(
                    (asks > 0).then(|| format!("{asks} writes were answered with ASK or TRYAGAIN")),
                ),
                "no write was answered with ASK or TRYAGAIN".to_owned(),
            ),
        ]
    }

    fn outcome_problem(&self) -> Option<String> {
        let Some(status) = &self.status else { return Some("the sentinels do not list the move".to_owned()) };
        if status.state != MoveState::Committed {
            let reason = status.reason.as_ref().map_or(String::new(), |reason| format!(": {reason}"));
            return Some(format!("the state of the move is '{}'{reason}", status.state.name()));
        }
        (status.attempts < 2).then(|| "the move ended before the fault could interrupt it".to_owned())
    }

    fn key_problems(&self) -> Vec<String> {
        if self.on_source.is_empty() || self.on_target.is_empty() {
            return vec!["the moved slots could not be read".to_owned()];
        }
        let unreadable = |held: &MovedKeys| Some(format!("{} cannot be read", held.server));
        let on_source = self.on_source.iter().filter_map(|held| match held.total {
            None => unreadable(held),
            Some(0) => None,
            Some(total) => Some(format!("{} of the source still has {total} keys", held.server)),
        });
        // The slots also hold the writer's list.
        let expected = self.keys + 1;
        let on_target = self.on_target.iter().filter_map(|held| match held.total.zip(held.intact) {
            None => unreadable(held),
            Some((_, intact)) if intact != self.keys => {
                Some(format!("{} of the target has {intact} of {} keys", held.server, self.keys))
            }
            Some((total, _)) if total != expected => {
                Some(format!("{} of the target counts {total} keys instead of {expected}", held.server))
            }
            Some(_) => None,
        });
        on_source.chain(on_target).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::model::drill::Verdict;
    use crate::ops::drill::scoring::evaluate::evaluate;
    use crate::ops::drill::scoring::evaluate::tests::killed;

    fn writer() -> WriterRecord {
        let attempt = |number: u64| Attempt {
            number,
            sent_us: number * 1000,
            acknowledged_us: Some(number * 1000 + 100),
            server: 0,
            replicas: Some((1, number * 1000 + 200)),
            error: None,
        };
        let attempts = (1..=10).map(attempt).collect();
        WriterRecord {
            shard: "s".to_owned(),
            rule: LossRule::Wait(1),
            may_fail: false,
            attempts,
            stored: Some((1..=10).collect()),
        }
    }

    fn healthy() -> ClusterRecord {
        let held = |total, intact| {
            vec![MovedKeys { server: Address::new("127.0.0.1", 1), total: Some(total), intact: Some(intact) }]
        };
        let status = MoveStatus {
            id: 1,
            slots: "0-9".parse().unwrap(),
            source: "s".to_owned(),
            target: "t".to_owned(),
            state: MoveState::Committed,
            attempts: 2,
            keys_sent: 0,
            keys_total: 0,
            bytes_sent: 0,
            reason: None,
            queued_ms: 0,
            ended_ms: None,
        };
        let slot_move = MoveRecord {
            status: Some(status),
            keys: 5,
            on_source: held(0, 0),
            on_target: held(6, 5),
            writer: writer(),
        };
        ClusterRecord {
            fault_us: 5000,
            other_shards: vec![writer()],
            slot_move: Some(slot_move),
            problem: None,
        }
    }

    fn failed(change: impl FnOnce(&mut ClusterRecord)) -> Vec<String> {
        let mut record = healthy();
        change(&mut record);
        let card = evaluate(&killed(), checks(&record), false);
        let names: Vec<String> = card.checks.into_iter().filter(|c| !c.passed).map(|c| c.name).collect();
        assert_eq!(card.verdict, if names.is_empty() { Verdict::Passed } else { Verdict::Failed });
        names
    }

    fn failed_move(change: impl FnOnce(&mut MoveRecord)) -> Vec<String> {
        failed(|record| change(record.slot_move.as_mut().unwrap()))
    }

    #[test]
    fn a_shard_in_the_lost_zone_may_fail_but_must_resume() {
        let with_error_at = |index: usize| {
            failed(|record| {
                record.other_shards[0].may_fail = true;
                record.other_shards[0].attempts[index].error = Some("closed".into());
            })
        };
        assert!(with_error_at(7).is_empty());
        assert_eq!(with_error_at(9), ["other-shards-serve"]);
    }

    #[test]
    fn faults_on_other_shards_fail_the_drill() {
        assert!(failed(|_| {}).is_empty());
        assert_eq!(
            failed(|r| r.other_shards[0].attempts[7].error = Some("CLUSTERDOWN".into())),
            ["other-shards-serve"]
        );
        assert_eq!(failed(|r| r.other_shards[0].attempts.truncate(3)), ["other-shards-serve"]);
        assert_eq!(failed(|r| r.other_shards[0].stored = Some(vec![1])), ["other-shards-data"]);
        assert_eq!(failed(|r| r.other_shards[0].stored = None), ["other-shards-data"]);
        assert_eq!(
            failed(|r| r.problem = Some("a server has an old slot map".into())),
            ["cluster-recovered"]
        );
    }

    #[test]
    fn a_lost_write_without_wait_fails_only_on_a_synchronous_shard() {
        let lose_last = |writer: &mut WriterRecord, rule| {
            writer.rule = rule;
            writer.attempts[9].replicas = None;
            writer.stored.as_mut().unwrap().pop();
        };
        assert!(failed_move(|m| lose_last(&mut m.writer, LossRule::Wait(1))).is_empty());
        assert_eq!(failed_move(|m| lose_last(&mut m.writer, LossRule::Acknowledged)), ["moved-writes"]);
        assert_eq!(
            failed(|r| lose_last(&mut r.other_shards[0], LossRule::Acknowledged)),
            ["other-shards-data"]
        );
    }

    #[test]
    fn faults_of_the_move_fail_the_drill() {
        assert_eq!(failed_move(|m| m.status.as_mut().unwrap().state = MoveState::Queued), ["move-finished"]);
        assert_eq!(failed_move(|m| m.status.as_mut().unwrap().attempts = 1), ["move-finished"]);
        assert_eq!(failed_move(|m| m.on_source[0].total = Some(1)), ["moved-keys"]);
        assert_eq!(failed_move(|m| m.on_target[0].intact = Some(4)), ["moved-keys"]);
        assert_eq!(failed_move(|m| m.writer.stored.as_mut().unwrap().push(3)), ["moved-writes"]);
        assert_eq!(
            failed_move(|m| m.writer.attempts[2].error = Some("ASK 1 h:1".into())),
            ["no-ask-or-tryagain"]
        );
    }
}
