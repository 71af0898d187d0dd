//! Spreads the voters and the servers of one site across its zones. Hosts without a zone count as one zone.

use super::layout::SERVERS_PER_SHARD;
use super::topology::SERVERS_MIN;
use std::collections::BTreeSet;

/// Further voters would slow every commit, and seven already tolerate three failures.
const VOTERS_MAX: usize = 7;

fn count_in(zones: &[Option<&str>], zone: Option<&str>) -> usize {
    zones.iter().filter(|other| **other == zone).count()
}

/// Whether one zone has more than half of the members. The others then can neither elect a leader nor prove that
/// they have every confirmed write.
pub(in crate::deploy) fn has_majority_zone(zones: &[Option<&str>]) -> bool {
    zones.iter().any(|zone| 2 * count_in(zones, *zone) > zones.len())
}

/// The indexes of the `candidates` that should vote besides `voters`. Earlier candidates are preferred.
///
/// The total is odd, because an even number tolerates no more failures than the odd number below it. It is the
/// largest at which no zone has a majority, if there is one. `minimum` overrides both rules.
pub(in crate::deploy) fn further_voters(
    voters: &[Option<&str>],
    candidates: &[Option<&str>],
    minimum: usize,
) -> Vec<usize> {
    let (mut zones, mut chosen) = (voters.to_vec(), Vec::new());
    while zones.len() < VOTERS_MAX {
        let free = (0..candidates.len()).filter(|index| !chosen.contains(index));
        let Some(next) = free.min_by_key(|&index| count_in(&zones, candidates[index])) else { break };
        zones.push(candidates[next]);
        chosen.push(next);
    }
    let totals = (voters.len()..=zones.len()).filter(|total| !total.is_multiple_of(2));
    let total = totals.max_by_key(|&total| (!has_majority_zone(&zones[..total]), total)).unwrap_or(0);
    chosen.truncate(total.max(minimum).saturating_sub(voters.len()));
    chosen
}

/// The hosts of each shard, as indexes into `zones`, which has the zone of each data host.
pub(super) fn shard_hosts(zones: &[Option<&str>], shards: u16) -> Vec<Vec<usize>> {
    let size = shard_size(zones);
    let mut load = vec![0; zones.len()];
    let place = |_| {
        let mut chosen: Vec<usize> = Vec::new();
        while chosen.len() < size {
            let in_zone = |index: usize| chosen.iter().filter(|&&other| zones[other] == zones[index]).count();
            let free = (0..zones.len()).filter(|index| !chosen.contains(index));
            let Some(next) = free.min_by_key(|&index| (in_zone(index), load[index])) else { break };
            load[next] += 1;
            chosen.push(next);
        }
        chosen
    };
    (0..shards).map(place).collect()
}

/// Of three servers in two zones, one zone would have two, and could hold every copy of a confirmed write.
fn shard_size(zones: &[Option<&str>]) -> usize {
    let has_two_zones = BTreeSet::from_iter(zones).len() == 2;
    if has_two_zones && zones.iter().all(|zone| count_in(zones, *zone) >= SERVERS_MIN) {
        2 * SERVERS_MIN
    } else {
        SERVERS_PER_SHARD
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// One host for each letter, which names its zone.
    fn zones(letters: &str) -> Vec<Option<&str>> {
        (0..letters.len()).map(|index| letters.get(index..=index)).collect()
    }

    fn letters_at(letters: &str, indexes: &[usize]) -> String {
        indexes.iter().map(|&index| &letters[index..=index]).collect()
    }

    #[test]
    fn no_zone_gets_a_majority_of_the_voters_if_that_is_possible() {
        for (voters, candidates, minimum, expected) in [
            ("", "aabbw", 0, "abwab"),
            ("", "aaaaabbbbbw", 0, "abwabab"),
            ("", "aaabc", 0, "abc"),
            ("", "aaaa", 0, "aaa"),
            ("abc", "aa", 0, ""),
            ("abc", "aab", 0, "ab"),
            ("aab", "bw", 0, "wb"),
            ("aabb", "aw", 0, "w"),
            ("aabb", "", 0, ""),
            ("s", "s", 2, "s"),
        ] {
            let chosen = further_voters(&zones(voters), &zones(candidates), minimum);
            assert_eq!(letters_at(candidates, &chosen), expected, "{voters} and {candidates}");
        }
    }

    #[test]
    fn no_zone_gets_a_majority_of_a_shard_if_that_is_possible() {
        for (hosts, size) in
            [("ab", 2), ("aabb", 4), ("aaaabb", 4), ("aabbcc", 3), ("aaaabc", 3), ("abcd", 3)]
        {
            let shards = shard_hosts(&zones(hosts), 7);
            for shard in &shards {
                assert_eq!(BTreeSet::from_iter(shard).len(), size, "{hosts}");
                assert!(!has_majority_zone(&zones(&letters_at(hosts, shard))), "{hosts}: {shard:?}");
            }
            assert_eq!(BTreeSet::from_iter(shards.concat()).len(), hosts.len(), "{hosts}");
        }
    }

    #[test]
    fn hosts_without_zones_are_used_round_robin() {
        assert_eq!(shard_hosts(&[None; 4], 3), [[0, 1, 2], [3, 0, 1], [2, 3, 0]]);
    }
}
