//! Changes the voting sentinels. A quorum that was their majority stays their majority.

use super::fleet::{Fleet, Progress, State, note};
use crate::base::stdx::tally::majority;
use crate::client::Failure;
use crate::client::sentinel::peers::Peer;
use crate::deploy::init::host::Host;
use crate::deploy::init::layout::voter_count;

/// Gives non-voters a vote until the fleet has as many voters as `vedette init` would choose.
pub(super) fn promote(fleet: &mut Fleet) -> Result<(), Failure> {
    let before = fleet.state()?.voters().count();
    let mut after = before;
    fleet.step(|fleet, state| {
        if let Some(peer) = state.sentinels.iter().find(|peer| peer.state == "learner") {
            return Ok(Progress::Waiting(format!("sentinel {} has no vote yet", peer.id)));
        }
        after = state.voters().count();
        let wanted = voter_count(after + candidates(state).count());
        let Some(next) = candidates(state).next().filter(|_| after < wanted) else {
            return Ok(Progress::Done);
        };
        let (id, address) = (next.id.to_string(), next.address.to_string());
        Ok(fleet
            .submit(&["SENTINEL", "PEER", "ADD", &id, &address], &format!("sentinel {id} has no vote yet")))
    })?;
    adjust_quorums(fleet, before, after)
}

/// Removes the host's sentinel. Its vote passes to the newest non-voter, if there is one.
pub(super) fn remove(fleet: &mut Fleet, host: &Host) -> Result<(), Failure> {
    fleet.step(|fleet, state| {
        let Some(old) = state.sentinel_on(host) else { return Ok(Progress::Done) };
        let id = old.id.to_string();
        let pending = format!("sentinel {id} is leaving the fleet");
        if old.state == "leaving" {
            return Ok(Progress::Waiting(pending));
        }
        if old.state == "voter" {
            if let Some(new) = candidates(state).last() {
                let (new, address) = (new.id.to_string(), new.address.to_string());
                return Ok(fleet.submit(&["SENTINEL", "PEER", "REPLACE", &id, &new, &address], &pending));
            }
            let voters = state.voters().count();
            if state.voters().filter(|peer| peer.connected && peer.id != old.id).count()
                < majority(voters - 1)
            {
                return Ok(Progress::Waiting(
                    "too few of the other sentinels are up to form a majority".to_owned(),
                ));
            }
            adjust_quorums(fleet, voters, voters - 1)?;
        }
        Ok(fleet.submit(&["SENTINEL", "PEER", "REMOVE", &id], &pending))
    })
}

fn candidates(state: &State) -> impl Iterator<Item = &Peer> {
    state.sentinels.iter().filter(|peer| peer.state == "non-voter" && peer.connected)
}

fn adjust_quorums(fleet: &mut Fleet, voters_before: usize, voters_after: usize) -> Result<(), Failure> {
    let (old, new) = (majority(voters_before), majority(voters_after));
    if old == new {
        return Ok(());
    }
    for (group, _) in fleet.numbers("quorum")?.iter().filter(|(_, quorum)| **quorum == old) {
        fleet.session.request(&["SENTINEL", "SET", group, "quorum", &new.to_string()])?;
        note(&format!("{group}: the quorum is now {new} of {voters_after} voters"));
    }
    Ok(())
}
