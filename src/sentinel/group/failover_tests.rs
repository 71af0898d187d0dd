//! Draws groups of stock servers whose master is lost, and compares what operators are told with what an attempt does.

use super::{GroupRuntime, precheck};
use crate::base::model::policy::Mode;
use crate::base::model::{Address, Offset};
use crate::base::stdx::time::Duration;
use crate::sentinel::failover::aof_restart::AofRestart;
use crate::sentinel::failover::attempt::{Dependencies, FailoverRunner};
use crate::sentinel::failover::copies::Observed;
use crate::sentinel::failover::loss::OffsetHistory;
use crate::sentinel::failover::next_step::NextStep;
use crate::sentinel::failover::preview::Preview;
use crate::sentinel::failover::refusal;
use crate::sentinel::failover::retry::RetryState;
use crate::sentinel::fleet::command::failover_args::Switchover;
use crate::sentinel::ledger::decision::{AbortKind, Cause, Decision};
use crate::sentinel::monitor::request::Request;
use crate::sentinel::replicas::lease::LeaseTracker;
use crate::sentinel::replicas::master_sample::MasterSample;
use crate::sentinel::replicas::refusals::Refusals;
use crate::sentinel::roles::RoleSender;
use crate::sentinel::rule::fixture::{FROZEN, Fixture, MASTER, REPLICA, at, maintenance};
use crate::sentinel::rule::{Effect, Output};
use proptest::prelude::*;

/// The offset of a stock replica that has never synced.
const UNSYNCED: Offset = 1;

#[derive(Clone, Debug)]
struct Replica {
    offset: Offset,
    is_up: bool,
    is_member: bool,
    has_restarted: bool,
    has_priority_0: bool,
    is_in_maintenance: bool,
}

#[derive(Clone, Debug)]
struct Servers {
    mode: Mode,
    /// The offset with which the master has restarted, unless it is down.
    master: Option<Offset>,
    replicas: Vec<Replica>,
}

fn servers() -> impl Strategy<Value = Servers> {
    let chance = proptest::bool::weighted;
    let offset = || proptest::sample::select(vec![UNSYNCED, 100, 200, 300]);
    let replica = (offset(), chance(0.8), chance(0.8), chance(0.15), chance(0.2), chance(0.1)).prop_map(
        |(offset, is_up, is_member, has_restarted, has_priority_0, is_in_maintenance)| Replica {
            offset,
            is_up,
            is_member,
            // A member that has lost its data without a restart is in a full sync, whose outcome no preview can know.
            has_restarted: has_restarted || offset == UNSYNCED,
            has_priority_0,
            is_in_maintenance,
        },
    );
    let mode = proptest::sample::select(vec![Mode::Safe, Mode::Available]);
    (mode, proptest::option::of(offset()), proptest::collection::vec(replica, 1..=4))
        .prop_map(|(mode, master, replicas)| Servers { mode, master, replicas })
}

impl Servers {
    fn fixture(&self) -> Fixture {
        let mut fixture = Fixture::new();
        fixture.group().settings.mode = self.mode;
        fixture.group().sets[0].members.clear();
        for (port, replica) in (REPLICA..).zip(&self.replicas) {
            fixture.show(port, FROZEN);
            fixture.add_replica(port, replica.is_member);
            if replica.is_in_maintenance {
                fixture.group().policy.instances.insert(at(port), maintenance());
            }
        }
        self.show(&mut fixture, None);
        fixture
    }

    /// Gives each server a new INFO. All are frozen, except the source of a catch-up.
    fn show(&self, fixture: &mut Fixture, source: Option<&Address>) {
        let info = |port, offset| {
            let role = if source == Some(&at(port)) { "role:master" } else { FROZEN };
            format!("{role}\nmaster_repl_offset:{offset}\ndb0:keys={}", offset / 100)
        };
        match self.master {
            Some(offset) => fixture.show_process(MASTER, "b", &info(MASTER, offset)),
            None => fixture.disconnect(MASTER),
        }
        for (port, replica) in (REPLICA..).zip(&self.replicas) {
            let run_id = format!("{}{port}", if replica.has_restarted { "b" } else { "" });
            let priority = if replica.has_priority_0 { 0 } else { 100 };
            let info = format!("{}\nslave_priority:{priority}", info(port, replica.offset));
            fixture.show_process(port, &run_id, &info);
            if !replica.is_up {
                fixture.disconnect(port);
            }
        }
    }

    fn offset(&mut self, address: &Address) -> &mut Offset {
        match (REPLICA..).zip(&mut self.replicas).find(|(port, _)| at(*port) == *address) {
            Some((_, replica)) => &mut replica.offset,
            None => self.master.as_mut().unwrap(),
        }
    }

    fn best_reachable_offset(&self) -> Offset {
        let replicas = self.replicas.iter().filter(|it| it.is_up).map(|it| it.offset);
        replicas.chain(self.master).max().unwrap_or(UNSYNCED)
    }

    /// Runs attempts until one ends in another way than by a catch-up. Returns the master, or `None` after a refusal.
    fn fail_over(&mut self, cause: Cause, target: Option<&Address>) -> Option<Address> {
        let mut fixture = self.fixture();
        fixture.begin_failover(cause, target.cloned());
        let mut runner = FailoverRunner::default();
        let mut deps = Dependencies {
            retry: &mut RetryState::new(fixture.now),
            lease: &mut LeaseTracker::new(fixture.now),
            roles: &mut RoleSender::default(),
            refusals: &Refusals::default(),
            offsets: &OffsetHistory::default(),
            master_sample: &MasterSample::default(),
            aof_restart: &AofRestart::default(),
        };
        let mut source = None;
        for _ in 0..40 {
            let mut out = Output::new(fixture.now);
            fixture.with_view(|view| runner.tick(view, &mut out, &mut deps));
            let result = out.finish();
            for decision in result.decisions {
                match decision {
                    Decision::Promote { successor, .. } => return Some(successor),
                    Decision::Reconfirm { .. } => return Some(at(MASTER)),
                    Decision::Abort { kind: AbortKind::CaughtUp, .. } => {
                        return self.fail_over(cause, target);
                    }
                    Decision::Abort { .. } => return None,
                    _ => {}
                }
            }
            for effect in result.effects {
                match effect {
                    Effect::Send { instance, request: Request::ReplicaOfNoOne } => source = Some(instance),
                    Effect::Send { instance, request: Request::ReplicaOf { master } } => {
                        *self.offset(&instance) = *self.offset(&master);
                    }
                    _ => {}
                }
            }
            fixture.now = fixture.now + Duration::from_millis(200);
            self.show(&mut fixture, source.as_ref());
        }
        panic!("the attempt does not end");
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(500))]

    #[test]
    fn the_forecast_equals_the_real_decision(servers in servers()) {
        let mut servers = Servers { master: None, ..servers };
        let offsets = OffsetHistory::default();
        let forecast = servers.fixture().with_view(|view| Preview::without_master(Observed::of(view, &offsets)).step);
        let successor = match forecast {
            NextStep::Promote(promotion) => Some(promotion.address),
            _ => None,
        };
        prop_assert_eq!(servers.fail_over(Cause::Crashed, None), successor);
    }

    #[test]
    fn every_printed_force_is_accepted(servers in servers()) {
        let fixture = servers.fixture();
        let finding =
            fixture.with_view(|view| refusal::current(view, &Refusals::default(), &OffsetHistory::default(), ""));
        for command in finding.steps.iter().flat_map(|step| &step.commands).filter(|it| it[0] == "failover") {
            let to = (MASTER..6).map(at).find(|address| command.contains(&address.to_string()));
            let request = Switchover { to: to.clone(), force: true, coordinated: false, timeout_ms: 0 };
            let error = fixture.with_view(|view| {
                let runtime = GroupRuntime::new(view.now, Vec::new());
                precheck::switchover_error(view.now, view.group, view.registry, Some(&runtime), &request)
            });
            prop_assert_eq!(error, None, "{}", finding);
            prop_assert!(servers.clone().fail_over(Cause::Forced, to.as_ref()).is_some(), "{}", finding);
        }
    }

    #[test]
    fn no_decision_gives_up_a_reachable_copy(servers in servers(), is_forced: bool) {
        let mut servers = Servers { mode: Mode::Safe, ..servers };
        let cause = match servers.master {
            _ if is_forced => Cause::Forced,
            Some(_) => Cause::Restarted,
            None => Cause::Crashed,
        };
        let best = servers.best_reachable_offset();
        if let Some(master) = servers.fail_over(cause, None) {
            prop_assert_eq!(*servers.offset(&master), best, "{} is the master", master);
        }
    }
}
