//! Stops the writes of an old stock master that runs again after it has left the group, and reports it.
//!
//! Invariants: a server at a retired address is never pointed at the master, so it keeps its data. One that is not
//! recognized as the old server gets only probes (guarantee P10).

use super::wanted::disconnect_clients;
use crate::base::model::{Address, RunId};
use crate::base::resp::Reply;
use crate::base::stdx::time::Duration;
use crate::sentinel::ledger::decision::Decision;
use crate::sentinel::ledger::{RetiredChange, RetiredProcess, RetiredServer, RetiredState};
use crate::sentinel::monitor::instances::Instance;
use crate::sentinel::monitor::request::Request;
use crate::sentinel::monitor::sdown;
use crate::sentinel::monitor::servers::CLIENTS_LISTED_MAX;
use crate::sentinel::monitor::servers::standing::{RetiredIdentity, identify_retired};
use crate::sentinel::rule::{GroupView, Output};
use std::collections::BTreeMap;

const DAY_MS: u64 = 86_400_000;
/// A service that was stopped but not disabled returns at the next reboot of its host.
const WATCHED_FOR_MS: u64 = 30 * DAY_MS;
/// CLIENT PAUSE has no form without a timeout.
const PAUSE_MS: u64 = 3650 * DAY_MS;
const LOADING_POLL: Duration = Duration::from_millis(100);

#[derive(Clone, Copy, Debug)]
enum Step {
    ListClients,
    Freeze,
    Pause,
    Done(RetiredState),
}

#[derive(Debug, Default)]
pub(crate) struct RetiredWatcher {
    /// The next step for each process whose state is not committed yet.
    steps: BTreeMap<Address, (RunId, Step)>,
}

impl RetiredWatcher {
    pub(crate) fn tick(&mut self, view: &GroupView, out: &mut Output) {
        let group = view.group;
        self.steps.retain(|address, _| group.retired.watched.contains_key(address));
        // A ledger that has missed decisions may list the present master as retired.
        if group.run_id.is_none() || (group.has_recovered_sync_set() && !view.master_matches_ledger()) {
            return;
        }
        for (address, server) in &group.retired.watched {
            if let Some(change) = self.check(view, out, address, server) {
                out.propose(Decision::Retired {
                    group: group.name.clone(),
                    address: address.clone(),
                    change,
                });
            }
        }
    }

    pub(crate) fn on_reply(&mut self, address: &Address, request: &Request, reply: &Reply) {
        let Some((_, step)) = self.steps.get_mut(address) else { return };
        *step = match (request, reply.error()) {
            (Request::ListClients, _) => Step::Freeze,
            (Request::Freeze, None) => Step::Done(RetiredState::Frozen),
            (Request::Freeze, Some(_)) => Step::Pause,
            (Request::PauseWrites { .. }, None) => Step::Done(RetiredState::Paused),
            (Request::PauseWrites { .. }, Some(_)) => Step::Done(RetiredState::Refuses),
            _ => *step,
        };
    }

    fn check(
        &mut self,
        view: &GroupView,
        out: &mut Output,
        address: &Address,
        server: &RetiredServer,
    ) -> Option<RetiredChange> {
        let instance = view.registry.get_with_retired(address)?;
        let expired =
            server.running.is_none() && view.wall_ms.saturating_sub(server.since_ms) > WATCHED_FOR_MS;
        if expired || instance.refuses_login() {
            return Some(RetiredChange::Unwatch);
        }
        let stopped = server.running.is_some().then_some(RetiredChange::Stopped);
        let Some(info) = instance.possibly_foreign_info() else {
            return stopped.filter(|_| sdown::down(instance, view.group, view.now));
        };
        if info.loading {
            if view.now.since(info.asked_at) >= LOADING_POLL {
                out.ensure_info_requested(view, address);
            }
            out.check_again_at(view.now + LOADING_POLL);
            return None;
        }
        let run_id = info.run_id.clone()?;
        let identity = identify_retired(view.group, view.registry, server, instance, info);
        let is_frozen = info.is_frozen();
        if identity == RetiredIdentity::Other {
            return Some(RetiredChange::Unwatch);
        }
        if !info.is_master() && !is_frozen {
            return stopped;
        }
        if let Some(known) = server.running.as_ref().filter(|known| known.run_id == run_id) {
            self.steps.remove(address);
            // Only an operator makes a frozen server a master again.
            let is_promoted = known.state == RetiredState::Frozen && info.history != server.history;
            return is_promoted.then_some(RetiredChange::Unwatch);
        }
        let state = match is_frozen {
            true => RetiredState::Frozen,
            false => self.stop_writes(view, out, address, instance, identity)?,
        };
        let history = info.history.clone().filter(|_| state != RetiredState::Unidentified);
        Some(RetiredChange::Running { process: RetiredProcess { run_id, state }, history })
    }

    /// Sends the next command. Returns the result once it is known.
    fn stop_writes(
        &mut self,
        view: &GroupView,
        out: &mut Output,
        address: &Address,
        instance: &Instance,
        identity: RetiredIdentity,
    ) -> Option<RetiredState> {
        let info = instance.possibly_foreign_info()?;
        let run_id = info.run_id.as_ref()?;
        if self.steps.get(address).is_none_or(|(known, _)| known != run_id) {
            let can_list = info.connected_clients.is_none_or(|clients| clients <= CLIENTS_LISTED_MAX);
            let first = if can_list { Step::ListClients } else { Step::Freeze };
            self.steps.insert(address.clone(), (run_id.clone(), first));
        }
        let request = match self.steps.get(address)?.1 {
            Step::ListClients => Request::ListClients,
            _ if identity == RetiredIdentity::Unknown => return Some(RetiredState::Unidentified),
            Step::Freeze => Request::Freeze,
            Step::Pause => Request::PauseWrites { ms: PAUSE_MS },
            // The replication ID is final only in an INFO that shows the freeze.
            Step::Done(RetiredState::Frozen) => return None,
            Step::Done(state) => return Some(state),
        };
        // A node of an imported cluster refuses SLAVEOF. It is paused instead, and its clients wait.
        let is_demotion = request == Request::Freeze && !info.is_in_cluster_mode;
        if !instance.awaits(|sent| *sent == request) && out.send(view, address, request) {
            if is_demotion {
                disconnect_clients(view).for_each(|request| _ = out.send(view, address, request));
            }
            out.request_info(view, address);
        }
        None
    }
}
