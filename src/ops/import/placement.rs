//! Assigns servers to shards so that masters, and the servers of each shard, are on different hosts.

use std::cmp::Reverse;

/// For each of `shards` shards, the indexes in `hosts` of its master and then its replicas. Shard sizes differ
/// by at most 1. Among equally good servers, the first is taken.
pub(super) fn assign(hosts: &[&str], shards: usize) -> Vec<Vec<usize>> {
    let mut assigned = vec![Vec::new(); shards];
    let mut free: Vec<usize> = (0..hosts.len()).collect();
    let on_host = |servers: &[usize], server: usize| {
        servers.iter().filter(|other| hosts[**other] == hosts[server]).count()
    };
    let mut masters = Vec::new();
    for shard in (0..shards).cycle() {
        let members = &mut assigned[shard];
        let rivals = if members.is_empty() { &masters } else { &*members };
        // Taking from the fullest host keeps a choice of hosts for the last shards.
        let best = free
            .iter()
            .copied()
            .min_by_key(|&server| (on_host(rivals, server), Reverse(on_host(&free, server))));
        let Some(best) = best else { break };
        if members.is_empty() {
            masters.push(best);
        }
        members.push(best);
        free.retain(|server| *server != best);
    }
    // The last choices may be forced. Swap replicas between shards while that separates servers.
    let sharing = |members: &[usize]| members.iter().map(|&server| on_host(members, server)).sum::<usize>();
    let replicas: Vec<(usize, usize)> = assigned
        .iter()
        .enumerate()
        .flat_map(|(shard, members)| (1..members.len()).map(move |at| (shard, at)))
        .collect();
    let mut has_improved = true;
    while std::mem::take(&mut has_improved) {
        for &(one, one_at) in &replicas {
            for &(other, other_at) in replicas.iter().filter(|(other, _)| *other > one) {
                let (mut first, mut second) = (assigned[one].clone(), assigned[other].clone());
                std::mem::swap(&mut first[one_at], &mut second[other_at]);
                if sharing(&first) + sharing(&second) < sharing(&assigned[one]) + sharing(&assigned[other]) {
                    (assigned[one], assigned[other], has_improved) = (first, second, true);
                }
            }
        }
    }
    assigned
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn masters_and_the_servers_of_a_shard_are_on_different_hosts() {
        for hosts in ["a a b b c c", "a b c a b c", "a a a b b b c c c", "c b a a b c c a b"] {
            let hosts: Vec<&str> = hosts.split(' ').collect();
            let shards = assign(&hosts, 3);
            let distinct =
                |servers: &[usize]| servers.iter().map(|&at| hosts[at]).collect::<BTreeSet<_>>().len();
            assert!(shards.iter().all(|shard| distinct(shard) == hosts.len() / 3), "{hosts:?}: {shards:?}");
            assert_eq!(distinct(&shards.iter().map(|shard| shard[0]).collect::<Vec<_>>()), 3);
        }
    }

    #[test]
    fn on_one_host_the_first_servers_are_the_masters() {
        assert_eq!(assign(&["a"; 7], 3), [vec![0, 3, 6], vec![1, 4], vec![2, 5]]);
    }
}
