//! Slot moves to a target that is at its `maxmemory`.

use super::moves::{
    abort, await_error, await_phase, await_stored_keys, begin, commit, fill, hold, info_field, run, run_all,
    start,
};
use vedette::base::model::cluster::ExportPhase;

#[test]
fn full_cache_evicts_its_own_keys_for_a_move_that_can_fit() {
    for (policy, lazy) in [("allkeys-lru", "no"), ("volatile-ttl", "yes")] {
        let mut cluster = start(1, &["--maxmemory-policy", policy, "--lazyfree-lazy-eviction", lazy]);
        let (own_tag, value) = (cluster.key(1, 0), "v".repeat(10_000));
        run_all(
            cluster.master(1),
            &Vec::from_iter((0..800).map(|n| format!("SET {own_tag}{n} {value} EX 9999"))),
        );
        await_stored_keys(&cluster.shards[1], 800);
        let limit = info_field(cluster.master(1), "used_memory");
        run(cluster.master(1), &format!("CONFIG SET maxmemory {limit}"));

        fill(&cluster, 400, 50_000);
        begin(&mut cluster);
        assert_eq!(await_phase(&cluster, ExportPhase::Refused).bytes_sent, 0, "larger than the cache");
        abort(&mut cluster);

        fill(&cluster, 400, 10_000);
        begin(&mut cluster);
        await_phase(&cluster, ExportPhase::Sealed);
        // Ends eviction, so that the counts below are stable.
        run(cluster.master(1), "CONFIG SET maxmemory 0");
        commit(&mut cluster);
        let evicted = info_field(cluster.master(1), "evicted_keys") as i64;
        assert!((100..700).contains(&evicted), "{policy}: {evicted} keys were evicted");
        await_stored_keys(&cluster.shards[1], 1200 - evicted);
    }
}

#[test]
fn target_refuses_what_its_policy_cannot_make_room_for() {
    let mut cluster = start(0, &["--maxmemory-policy", "volatile-random"]);
    let own_tag = cluster.key(1, 0);
    run_all(cluster.master(1), &(0..100).map(|n| format!("SET {own_tag}{n} 1")).collect::<Vec<_>>());
    let limit = info_field(cluster.master(1), "used_memory") + (4 << 20);
    run(cluster.master(1), &format!("CONFIG SET maxmemory {limit}"));
    fill(&cluster, 20, 10);

    hold(&cluster, "streaming");
    begin(&mut cluster);
    await_phase(&cluster, ExportPhase::Streaming);
    fill(&cluster, 1000, 10_000);
    await_error(&cluster, ExportPhase::Refused, "raise maxmemory");
    await_stored_keys(&cluster.shards[1], 100);
    abort(&mut cluster);

    begin(&mut cluster);
    await_error(&cluster, ExportPhase::Refused, "raise maxmemory");
    assert_eq!(await_phase(&cluster, ExportPhase::Refused).bytes_sent, 0, "refused in the handshake");
    assert_eq!(info_field(cluster.master(1), "evicted_keys"), 0);
}

#[test]
fn volatile_policy_evicts_only_for_a_move_that_can_fit() {
    // The target measures every key in the first case, and a sample in the second.
    for (own_keys, value_bytes) in [(200, 10_000), (2500, 800)] {
        let mut cluster = start(0, &["--maxmemory-policy", "volatile-lru"]);
        let (own_tag, value) = (cluster.key(1, 0), "v".repeat(value_bytes));
        let cached = (0..own_keys).map(|n| format!("SET {own_tag}{n} {value} EX 9999"));
        run_all(cluster.master(1), &Vec::from_iter(cached));
        run(cluster.master(1), &format!("SETRANGE {own_tag}persistent 12000000 x"));
        let limit = info_field(cluster.master(1), "used_memory") + (512 << 10);
        run(cluster.master(1), &format!("CONFIG SET maxmemory {limit}"));

        // Most keys are small, so their median says nothing about the total.
        fill(&cluster, 8000, 1);
        fill(&cluster, 1000, 5000);
        begin(&mut cluster);
        await_error(&cluster, ExportPhase::Refused, "raise maxmemory");
        assert_eq!(info_field(cluster.master(1), "evicted_keys"), 0);
        abort(&mut cluster);

        run(cluster.master(0), "FLUSHALL");
        fill(&cluster, 300, 5000);
        begin(&mut cluster);
        await_phase(&cluster, ExportPhase::Sealed);
        assert!(info_field(cluster.master(1), "evicted_keys") > 0);
    }
}
