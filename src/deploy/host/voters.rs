//! Changes the voting sentinels. A quorum that was their majority stays their majority.

use super::fleet::{Fleet, Progress, State, note};
use crate::base::stdx::tally::majority;
use crate::client::Failure;
use crate::client::sentinel::peers::Peer;
use crate::deploy::init::host::Host;
use crate::deploy::init::spread::further_voters;
use std::cmp::Reverse;

/// Gives non-voters a vote until the fleet has as many voters as `vedette init` would choose.
pub(super) fn promote(fleet: &mut Fleet) -> Result<(), Failure> {
    let before = fleet.state()?.voters().count();
    let mut after = before;
    fleet.step(|fleet, state| {
        if let Some(peer) = state.sentinels.iter().find(|peer| peer.state == "learner") {
            return Ok(Progress::Waiting(format!("sentinel {} has no vote yet", peer.id)));
        }
        after = state.voters().count();
        Ok(add_next(fleet, state, state.voters(), &candidates(state, true), 0))
    })?;
    adjust_quorums(fleet, before, after)?;
    complete_standby(fleet)
}

/// Only a standby sentinel gets a vote at a switch of sites, and only if its site can reach the quorum.
fn complete_standby(fleet: &mut Fleet) -> Result<(), Failure> {
    fleet.step(|fleet, state| {
        let is_changing = |peer: &&Peer| peer.state == "learner" && !state.is_in_voting_site(peer);
        if let Some(peer) = state.sentinels.iter().find(is_changing) {
            return Ok(Progress::Waiting(format!("sentinel {} is not a standby yet", peer.id)));
        }
        let quorum = majority(state.voters().count());
        Ok(add_next(fleet, state, state.standby_sentinels(), &candidates(state, false), quorum))
    })
}

/// Adds the next of the `candidates` that a site with these `members` should have.
fn add_next<'a>(
    fleet: &mut Fleet,
    state: &State,
    members: impl Iterator<Item = &'a Peer>,
    candidates: &[&Peer],
    minimum: usize,
) -> Progress {
    let members = Vec::from_iter(members.map(|peer| state.zone_of(peer)));
    let zones = Vec::from_iter(candidates.iter().map(|peer| state.zone_of(peer)));
    let Some(&next) = further_voters(&members, &zones, minimum).first() else { return Progress::Done };
    let (id, address) = (candidates[next].id.to_string(), candidates[next].address.to_string());
    fleet.submit(&["SENTINEL", "PEER", "ADD", &id, &address], &format!("sentinel {id} has no vote yet"))
}

/// Removes the host's sentinel. Its vote passes to a non-voter of the same site, if there is one.
pub(super) fn remove(fleet: &mut Fleet, host: &Host) -> Result<(), Failure> {
    // The fleet refuses to replace one of two voters, which a small standby site has after a switch.
    let state = fleet.state()?;
    if state.voters().count() == 2 && state.sentinel_on(host).is_some_and(|old| old.state == "voter") {
        promote(fleet)?;
    }
    fleet.step(|fleet, state| {
        let Some(old) = state.sentinel_on(host) else { return Ok(Progress::Done) };
        let id = old.id.to_string();
        let pending = format!("sentinel {id} is leaving the fleet");
        if old.state == "leaving" {
            return Ok(Progress::Waiting(pending));
        }
        if old.state == "voter" {
            if let Some(new) = successor(state, old) {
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
    })?;
    complete_standby(fleet)
}

/// The newest non-voter of the zone that is left with the fewest votes.
fn successor<'a>(state: &'a State, old: &Peer) -> Option<&'a Peer> {
    let votes_in =
        |zone| state.voters().filter(|peer| peer.id != old.id && state.zone_of(peer) == zone).count();
    candidates(state, true).into_iter().min_by_key(|peer| (votes_in(state.zone_of(peer)), Reverse(peer.id)))
}

fn candidates(state: &State, in_voting_site: bool) -> Vec<&Peer> {
    let all = state.sentinels.iter().filter(|peer| peer.state == "non-voter" && peer.connected);
    all.filter(|peer| state.is_in_voting_site(peer) == in_voting_site).collect()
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
