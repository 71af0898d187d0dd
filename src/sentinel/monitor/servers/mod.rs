//! Determines which server answers at an address. A server can change its address, and an address can be
//! reassigned to another server.
//!
//! | file | job |
//! |---|---|
//! | `ownership` | the verdict on one address, as the registry keeps it |
//! | `classify` | the rules that reach the verdict |
//! | `aliases` | one server under several addresses |
//! | `standing` | whether a server may be counted, promoted, copied from, frozen or overwritten |
//! | `duplicates` | two live processes with one node uuid |
//! | `lost_data` | a server that returns with data that its group has lost |
//! | `misplaced` | a server of the fleet at the address or host name of another |
//! | `group_id` | the id that bundled servers store |
//! | `stored_list` | the group's addresses that bundled servers store |
//! | `records` | what the leader commits about each address |
//! | `coverage` | whether the servers that were read hold every confirmed write |
//! | `naming` | when the committed master's address is withheld from clients |

mod aliases;
mod classify;
pub(crate) mod coverage;
mod duplicates;
pub(crate) mod group_id;
mod lineage;
pub(crate) mod lost_data;
pub(crate) mod misplaced;
pub(crate) mod naming;
mod ownership;
pub(crate) mod records;
pub(crate) mod standing;
pub(crate) mod stored_list;

pub(crate) use coverage::acknowledgers;
pub(crate) use lineage::Forks;
pub(crate) use ownership::{CLIENTS_LISTED_MAX, Ownership};

use super::peer_reports::Peer;
use super::request::Request;
use super::timers::Timer;
use super::{Monitor, fleet_claim, probe};
use crate::base::model::{Address, NodeId};
use crate::base::resp::Reply;
use crate::base::stdx::time::Instant;
use crate::sentinel::Action;
use crate::sentinel::ledger::Ledger;
use ownership::Verdict;
use std::collections::{BTreeMap, BTreeSet};

impl Monitor {
    /// Classifies every address of a group from the latest INFO. Must run before anything reads that INFO.
    /// Returns whether a verdict changed.
    pub(crate) fn identify_servers(
        &mut self,
        now: Instant,
        ledger: &Ledger,
        name: &str,
        actions: &mut Vec<Action>,
    ) -> bool {
        let Some(group) = ledger.group(name) else { return false };
        lineage::complete_lineage(group, &mut self.registry);
        let verdicts = classify::classify(group, &self.registry, ledger, now);
        let mut changed = false;
        for (address, classification) in verdicts {
            let needs_info = duplicates::needs_info(group, &self.registry, address);
            let Some(instance) = self.registry.get_mut(address) else { continue };
            let facts =
                instance.last_known_info.as_ref().filter(|_| instance.possibly_foreign_info().is_some());
            let was_alive = instance.ownership.counts_as_alive();
            let foreign = matches!(classification.verdict, Verdict::Foreign(_) | Verdict::Duplicate);
            changed |= instance.ownership.update(facts, classification.verdict, classification.proven);
            let answers = facts.is_some();
            if foreign && answers {
                // Another server has this address, so treat it like a refused connection.
                instance.refused_since.get_or_insert(now);
            } else if !was_alive && instance.ownership.counts_as_alive() && answers {
                // A PONG received while the verdict was pending was not counted.
                if instance.complaint.is_none() {
                    (instance.valid_at, instance.ever_valid) = (now, true);
                }
                instance.refused_since = None;
                instance.next_ping = now;
                self.schedule.sooner(&Timer::Instance(address.clone()), now);
            }
            if needs_info {
                instance.next_info = instance.next_info.min(now + duplicates::INFO_DELAY);
                self.schedule.sooner(&Timer::Instance(address.clone()), instance.next_info);
            }
            if let Some(request) = fleet_claim::identification(instance, ledger) {
                probe::send(instance, address, now, request, group, &mut self.next_request, actions);
            }
            if classification.needs_clients && !instance.awaits(|request| *request == Request::ListClients) {
                let next_request = &mut self.next_request;
                probe::send(instance, address, now, Request::ListClients, group, next_request, actions);
            }
        }
        aliases::resolve_master_aliases(group, &mut self.registry);
        let conflict = fleet_claim::conflict(group, &self.registry, &ledger.cluster_id);
        for address in group.instances() {
            let Some(instance) = self.registry.get_mut(address) else { continue };
            changed |= instance.ownership.claim.conflict != conflict;
            instance.ownership.claim.conflict.clone_from(&conflict);
        }
        changed
    }

    /// Records the reply to CLIENT LIST.
    pub(crate) fn note_clients(
        &mut self,
        now: Instant,
        address: &Address,
        reply: &Reply,
        ledger: &Ledger,
        peers: &BTreeMap<NodeId, Peer>,
        own_run_id: &str,
    ) {
        let committed = ledger.voters.values().map(|voter| voter.run_id.as_str());
        let committed = committed.chain(ledger.admissions.former_run_ids());
        let connected = peers.values().map(|peer| peer.run_id.as_str());
        let ours: Vec<&str> = committed.chain(connected).chain([own_run_id]).collect();
        let clients = reply.as_str().unwrap_or_default();
        // An unknown run ID among the clients may belong to a member that restarted. Allow one for each
        // disconnected member. On a repeated `CLIENT LIST`, also allow one for each member that is not
        // listed, because every live member has connected to this server by then.
        let repeated = self.registry.get(address).is_some_and(|known| known.ownership.foreign().is_some());
        let unaccounted =
            |peer: &&Peer| !peer.connected || (repeated && !lists_sentinel(clients, &peer.run_id));
        let unknown_members = peers.values().filter(unaccounted).count();
        let others = count_other_sentinels(clients, &ours);
        if let Some(instance) = self.registry.get_mut(address) {
            instance.ownership.note_other_fleet(now, others > unknown_members);
        }
    }
}

/// How many different sentinels are connected whose run id is not among `ours`. Vedette and Redis Sentinel
/// both name a connection `sentinel-<first 8 characters of the run id>-<purpose>`, so CLIENT LIST shows them at
/// once; their hello messages would take up to 10 seconds to arrive.
fn count_other_sentinels(client_list: &str, ours: &[&str]) -> usize {
    let names = client_list.split_ascii_whitespace().filter_map(|field| field.strip_prefix("name=sentinel-"));
    let prefixes = names.filter_map(|name| name.strip_suffix("-cmd")).filter(|prefix| prefix.len() == 8);
    let others = prefixes.filter(|prefix| !ours.iter().any(|run_id| run_id.starts_with(prefix)));
    others.collect::<BTreeSet<_>>().len()
}

/// Whether the sentinel with this run id is connected.
fn lists_sentinel(client_list: &str, run_id: &str) -> bool {
    run_id.get(..8).is_some_and(|prefix| client_list.contains(&format!("name=sentinel-{prefix}-cmd")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_each_unknown_sentinel_once() {
        let list = "id=1 name=sentinel-aaaaaaaa-cmd age=1\nid=2 name=sentinel-bbbbbbbb-cmd age=1\n\
                    id=3 name=sentinel-bbbbbbbb-cmd age=0\nid=4 name=sentinel-exporter age=9\nid=5 name= age=2\n";
        assert_eq!(count_other_sentinels(list, &["aaaaaaaa0123"]), 1);
        assert_eq!(count_other_sentinels(list, &["aaaaaaaa0123", "bbbbbbbb0123"]), 0);
        assert_eq!(count_other_sentinels("", &[]), 0);
    }
}
