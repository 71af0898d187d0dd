//! Cuts the link of one fixed conversation after every byte in each direction. Each cut has a client of its own.

use super::application::Role;
use super::link::{Cut, Direction};
use super::run::Run;
use super::{ProxyPlan, Verdict};
use crate::simulation::check::Violation;
use crate::simulation::cluster::draw::fault;
use crate::simulation::schedule::{Kind, Plan, Who};
use crate::simulation::sweep::number;
use crate::simulation::world::{MS, World};
use crate::simulation::{SECOND, outcome, report};
use vedette::base::model::Durability;
use vedette::proxy::Counter;

/// The clients that run at the same time.
const BATCH: usize = 40;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Recovery {
    /// The proxy sees an error at once. The rest of what it wrote reaches the server after the session has resumed.
    SameMaster,
    /// The link stays silent, and the master is killed.
    NewMaster,
}

fn in_sync_group(scenario: impl FnOnce(&mut Run<'_>) -> Verdict) {
    let plan = Plan::with_proxy(1, Durability::Sync, 0, ProxyPlan::default());
    let mut world = World::new(plan.clone(), Vec::new());
    let verdict = scenario(&mut Run::start(&mut world));
    if let Err(failure) = verdict {
        world.checkers.fail(failure);
        panic!("{}", report(&plan, &outcome(world)));
    }
}

/// Returns the length of the conversation in this direction.
pub(super) fn cut_each_byte(
    run: &mut Run<'_>,
    direction: Direction,
    recovery: Recovery,
) -> Result<usize, Violation> {
    let counter = if direction == Direction::ToServer { "cut_requests" } else { "cut_replies" };
    let proxy_delay_us = if recovery == Recovery::NewMaster { 10 * SECOND } else { 0 };
    // Failovers are expensive, so as in the grid, the normal run takes a sample.
    let stride =
        if recovery == Recovery::NewMaster { number("VEDETTE_STRIDE").unwrap_or(5) as usize } else { 1 };
    let mut first = 0;
    loop {
        for after_bytes in (first..first + BATCH).map(|index| index * stride) {
            let cut =
                Cut { direction, after_bytes, proxy_delay_us, server_delay_us: 30 * MS, delivers_late: true };
            run.connect(Role::Scripted).planned_cut = Some(cut);
        }
        if recovery == Recovery::NewMaster {
            run.run_while(5 * SECOND, |run| {
                let are_cut =
                    run.connections.values_mut().all(|it| it.links().any(|link| link.cut().is_some()));
                (!are_cut).then(|| violation!(I48, "a client neither finishes nor reaches its cut"))
            })?;
            run.world.inject_fault(&fault(0, 100, Kind::Kill, Who::Master, 1));
        }
        run.await_clients()?;
        run.await_recovery()?;
        first += BATCH;
        let cuts = run.counts().get(counter) as usize;
        if cuts < first {
            return Ok(cuts * stride);
        }
    }
}

fn cut_both_directions(recovery: Recovery) {
    in_sync_group(|run| {
        let to_server = cut_each_byte(run, Direction::ToServer, recovery)?;
        let to_proxy = cut_each_byte(run, Direction::ToProxy, recovery)?;
        let counts = run.counts();
        println!("{counts:?}");
        assert!(to_server > 900 && to_proxy > 400, "the conversation has {to_server} and {to_proxy} bytes");
        assert!(counts.get(Counter::RepliesRecovered.name()) > 20, "too few stored replies were used");
        run.check_final_data()
    });
}

#[test]
fn conversation_resumes_on_the_same_master() {
    cut_both_directions(Recovery::SameMaster);
}

#[test]
fn conversation_resumes_on_a_new_master() {
    cut_both_directions(Recovery::NewMaster);
}

#[test]
fn records_are_freed_when_the_client_leaves() {
    in_sync_group(|run| {
        run.connect(Role::Scripted);
        run.await_clients()?;
        assert_eq!(run.counts().get(Counter::SessionsOpened.name()), 1);
        run.await_freed_records(2 * SECOND)
    });
}
