//! Proposes address swaps. A swap changes two groups, so it cannot be a rule of either.

use super::Sentinel;
use crate::base::stdx::time::{Duration, Now};
use crate::sentinel::Action;
use crate::sentinel::ledger::decision::Decision;
use crate::sentinel::monitor::servers::misplaced::{Move, find_move};

impl Sentinel {
    /// As leader, returns a server that answers at an address of the group `name` to its own group.
    pub(super) fn propose_address_swap(
        &mut self,
        now: Now,
        name: &str,
        proposal_limit: Duration,
        actions: &mut Vec<Action>,
    ) {
        if self.config.observe {
            return;
        }
        let found = self
            .ledger
            .group(name)
            .and_then(|holder| find_move(&self.ledger, self.monitor.registry(), holder, now.mono));
        let Some(Move { group, from, to }) = found else { return };
        let (group, from, to) = (group.name.clone(), from.clone(), to.clone());
        // The swap counts as a proposal of both groups, so that no decision with an old address follows it.
        let both = [group.as_str(), name];
        let are_idle = both.iter().all(|name| {
            !self.proposals.is_batched(name)
                && self
                    .groups
                    .get_mut(*name)
                    .is_some_and(|runtime| runtime.may_propose(now.mono, proposal_limit))
        });
        if !are_idle {
            return;
        }
        let swap = Decision::SwapAddresses { group: group.clone(), from, other_group: name.to_owned(), to };
        let Ok(index) = self.propose(now, vec![swap], actions) else { return };
        for name in both {
            if let Some(runtime) = self.groups.get_mut(name).filter(|_| index > self.ledger.applied) {
                runtime.proposed(index, now.mono);
            }
        }
    }
}
