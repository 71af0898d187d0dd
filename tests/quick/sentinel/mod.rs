//! Golden tests of fleet scenarios. A line that starts with `>` is a step, and the lines after it are the
//! resulting events and actions. `VEDETTE_BLESS=1` rewrites the expected output; review it before committing.

mod after_switch;
mod alerts;
mod archives;
mod backups;
mod clean_restart;
mod commands_without_leader;
mod durability_in_force;
mod feature_level;
mod forecast;
mod host_loss;
mod incidents;
mod lagging_replicas;
mod live_master;
mod node;
mod old_master;
mod overload;
mod paused_leader;
mod problems;
mod rejoining_replicas;
mod senders;
mod server_faults;
mod shutdown;
mod silence;
mod slow_master;
mod slowdown;
mod stock_service;
mod storm;
mod unreachable_replicas;
mod world;

use std::collections::BTreeSet;
use std::path::Path;
use vedette::base::model::Address;
use vedette::base::stdx::time::Now;
use vedette::sentinel::{Command, FailoverRequest, Sentinel, Verdict};
use world::World;

fn step(world: &mut Option<World>, line: &str) -> Vec<String> {
    let args: Vec<&str> = line.split_whitespace().collect();
    if let ["world", options @ ..] = args.as_slice() {
        let option = |name: &str, default: &str| {
            let value = options.iter().find_map(|o| o.strip_prefix(name).and_then(|o| o.strip_prefix('=')));
            value.unwrap_or(default).to_owned()
        };
        let mut group = option("mode", "safe");
        let on_error = option("hook", "");
        if !on_error.is_empty() {
            group.push_str(&format!(
                "\n    hooks: {{ pre-failover: {{ program: /ask, deadline-milliseconds: 300, on-error: {on_error} }} }}"
            ));
        }
        // Replicas listed in the configuration file, by port.
        let named = option("named", "");
        if !named.is_empty() {
            let each: Vec<String> = named.split(',').map(|port| format!("\"127.0.0.1:{port}\"")).collect();
            group.push_str(&format!("\n    replicas: [{}]", each.join(", ")));
        }
        for key in ["durability", "when-degraded"] {
            if !option(key, "").is_empty() {
                group.push_str(&format!("\n    {key}: {}", option(key, "")));
            }
        }
        // The group's settings end the list of masters, so a top-level key may follow.
        if options.contains(&"observe") {
            group.push_str("\nobserve: yes");
        }
        *world = Some(World::new(
            option("sentinels", "3").parse().unwrap(),
            option("replicas", "2").parse().unwrap(),
            !options.contains(&"stock"),
            &group,
            option("groups", "1").parse().unwrap(),
            option("blast", "0").parse().unwrap(),
        ));
        if options.contains(&"no-wait") {
            let nodes = world.iter_mut().flat_map(|world| world.nodes.values_mut());
            nodes.for_each(|node| node.command_stats = node::CommandStats::WithoutWait);
        }
        if options.contains(&"append-only") {
            for node in world.iter_mut().flat_map(|world| world.nodes.values_mut()) {
                (node.append_only, node.node_id) = (true, Some(format!("node-{}", node.address.port)));
            }
        }
        return Vec::new();
    }
    let world = world.as_mut().expect("a script begins with a world");
    if args[0] != "run" {
        world.mark();
    }
    let address = |port: &str| Address::new("127.0.0.1", port.parse().unwrap());
    match args.as_slice() {
        ["run", ms] => world.run(ms.parse().unwrap()),
        ["kill", port] => world.kill(&address(port)),
        ["pause", port] => world.nodes.get_mut(&address(port)).unwrap().paused = true,
        ["resume", port] => world.nodes.get_mut(&address(port)).unwrap().paused = false,
        ["hide", port] => world.nodes.get_mut(&address(port)).unwrap().hidden = true,
        ["show", port] => world.nodes.get_mut(&address(port)).unwrap().hidden = false,
        ["restart", port] => world.nodes.get_mut(&address(port)).unwrap().restart(false),
        ["restart", port, "empty"] => world.nodes.get_mut(&address(port)).unwrap().restart(true),
        // Its directory was lost, and with it the state file of a bundled server.
        ["restart", port, "wiped"] => {
            let node = world.nodes.get_mut(&address(port)).unwrap();
            (node.epoch, node.master) = (0, true);
            node.group.clear();
            node.restart(true);
        }
        ["named"] => {
            let line = world.named();
            world.transcript.push(line);
        }
        ["restart", port, "alone", how] => {
            world.nodes.get_mut(&address(port)).unwrap().restart_alone(*how == "append-only");
        }
        ["restart", port, "as-written"] => world.nodes.get_mut(&address(port)).unwrap().restart_as_written(),
        // Its configuration file has not been updated since a failover.
        ["file", port, master] => {
            world.nodes.get_mut(&address(port)).unwrap().file.0 = Some(address(master));
        }
        ["forbid", command] => {
            world.nodes.values_mut().for_each(|node| node.forbidden.push((*command).to_owned()));
        }
        ["listeners", count] => {
            world.nodes.values_mut().for_each(|node| node.listeners = count.parse().unwrap());
        }
        ["permit"] => world.nodes.values_mut().for_each(|node| node.forbidden.clear()),
        // Restarts empty (lost or foreign disk) `seconds` ago, after which clients wrote `keys` keys.
        ["restart", port, "written", keys, seconds] => {
            world.restart_written(&address(port), keys.parse().unwrap(), seconds.parse().unwrap());
        }
        // The host disappears without closing its connections.
        ["vanish", port] => world.vanish(&address(port)),
        ["clock", step] => world.step_clock(step.parse().unwrap()),
        ["repaired", port] => world.nodes.get_mut(&address(port)).unwrap().is_log_repaired = true,
        ["behind", port, bytes] => {
            let node = world.nodes.get_mut(&address(port)).unwrap();
            node.offset -= bytes.parse::<u64>().unwrap();
        }
        ["throttle", port, bytes] => {
            world.nodes.get_mut(&address(port)).unwrap().bytes_per_step = bytes.parse().unwrap();
        }
        ["aof-size", port, bytes] => {
            world.nodes.get_mut(&address(port)).unwrap().aof_bytes = Some(bytes.parse().unwrap());
        }
        ["backlog", port, start] => {
            world.nodes.get_mut(&address(port)).unwrap().backlog_start = Some(start.parse().unwrap());
        }
        // Its master died during a full sync, so it has keys but no valid replication ID and offset.
        ["midsync", port] => {
            let node = world.nodes.get_mut(&address(port)).unwrap();
            (node.replid, node.replid2, node.offset) = (node.incarnation * 7, 0, 1);
        }
        // It took a full sync from a master whose replication ID no sentinel has seen.
        ["resynced", port] => {
            let node = world.nodes.get_mut(&address(port)).unwrap();
            (node.replid, node.replid2) = (4711, 0);
        }
        // Changes made outside the fleet, and foreign data.
        ["follow", port, master] => {
            let master = address(master);
            world.nodes.get_mut(&address(port)).unwrap().follow(master);
        }
        // Manually promoted to replace `of` before the fleet started.
        ["heir", port, of] => {
            let old = &world.nodes[&address(of)];
            let before = (old.replid, old.offset);
            let heir = world.nodes.get_mut(&address(port)).unwrap();
            (heir.replid2, heir.offset2) = before;
        }
        ["promote", port] => world.nodes.get_mut(&address(port)).unwrap().become_master(),
        ["write", port, bytes] => {
            world.nodes.get_mut(&address(port)).unwrap().offset += bytes.parse::<u64>().unwrap();
        }
        // A deliberate FLUSHALL.
        ["flush", port] => {
            let node = world.nodes.get_mut(&address(port)).unwrap();
            (node.keys, node.offset, node.synced) = (0, 0, false);
        }
        ["foreign", port] => world.nodes.get_mut(&address(port)).unwrap().take_foreign_data(),
        ["hook", "silent"] => world.hook = None,
        ["hook", "allow", ms] => world.hook = Some((ms.parse().unwrap(), Verdict::Allow)),
        ["hook", "deny", reason @ ..] => world.hook = Some((5, Verdict::Deny(reason.join(" ")))),
        ["simulate", flags] => {
            let leader = world.leader();
            world.sentinels.get_mut(&leader).unwrap().simulate_failure(flags.parse().unwrap());
        }
        // Renames a command on every server, as `rename-command` does.
        ["rename", old, new] => {
            for node in world.nodes.values_mut() {
                node.renamed.push(((*old).to_owned(), (*new).to_owned()));
            }
        }
        ["ail", port, fault] => {
            world.nodes.get_mut(&address(port)).unwrap().fault = server_faults::ServerFault::named(fault);
        }
        ["config", port, count, lag] => {
            let node = world.nodes.get_mut(&address(port)).unwrap();
            node.min_replicas = ((*count).to_owned(), (*lag).to_owned());
        }
        ["append-only", port, on] => world.nodes.get_mut(&address(port)).unwrap().append_only = *on == "yes",
        ["release", port, which] => {
            world.nodes.get_mut(&address(port)).unwrap().older_release = *which == "older";
        }
        ["apply", port, how] => world.nodes.get_mut(&address(port)).unwrap().apply_fails = *how == "fails",
        ["keys", port, count] => world.nodes.get_mut(&address(port)).unwrap().keys = count.parse().unwrap(),
        ["counts", port, said] => {
            world.nodes.get_mut(&address(port)).unwrap().slow_to_count = *said == "no";
        }
        ["set", name, value @ ..] => world.command(&Command::Set {
            name: "m".into(),
            options: vec![((*name).to_owned(), value.join(" "))],
        }),
        // SENTINEL CONFIG SET, as it reaches the leader.
        ["fleet", name, value] => {
            world.command(&Command::Configure { options: vec![((*name).to_owned(), (*value).to_owned())] })
        }
        ["blind", "leader", port] => world.blind_leader(&address(port), true),
        ["see"] => world.blind_leader(&address("1"), false),
        ["recover"] => world.recover(false),
        ["recover", "stale"] => world.recover(true),
        ["copy", "disks"] => world.copy_disks(),
        ["restore", "disks"] => world.restore_disks(),
        ["disk", "of", "leader", "fails"] => world.fail_disk_of_leader(),
        ["stop", "leader"] => world.stop_leader(),
        ["isolate", "leader"] => world.isolate(world.leader()),
        ["isolate", "follower"] => world.isolate(if world.leader() == 3 { 2 } else { 3 }),
        ["asleep", ms] => world.sleep(ms.parse().unwrap()),
        ["failover", options @ ..] => {
            // `TO` takes a bare port, and `AT` takes milliseconds from now.
            let mut args: Vec<String> = Vec::new();
            for option in options {
                args.push(match (args.last().map(String::as_str), option.parse::<u64>()) {
                    (Some("TO"), Ok(port)) => format!("127.0.0.1:{port}"),
                    (Some("AT"), Ok(ms)) => world.wall_in(ms),
                    _ => (*option).to_owned(),
                });
            }
            let args: Vec<&[u8]> = args.iter().map(String::as_bytes).collect();
            match FailoverRequest::parse(&args) {
                Ok(request) => world.command(&Command::Failover { name: "m".into(), request }),
                Err(error) => world.transcript.push(error),
            }
        }
        ["incidents"] => {
            let lines = world.incidents();
            world.transcript.extend(lines);
        }
        ["sentinel", rest @ ..] => {
            let argv: Vec<&[u8]> =
                std::iter::once("SENTINEL").chain(rest.iter().copied()).map(str::as_bytes).collect();
            world.command(&Command::from_client(&argv).expect("a command that is understood"));
        }
        ["explain"] => {
            let lines = world.explain();
            world.transcript.extend(lines);
        }
        ["priority", port, value] => {
            world.nodes.get_mut(&address(port)).unwrap().priority = value.parse().unwrap();
        }
        ["situation"] => {
            let lines = world.situation();
            world.transcript.extend(lines);
        }
        ["look"] => {
            let lines = world.describe();
            world.transcript.extend(lines);
        }
        other => panic!("unknown step {other:?}"),
    }
    let transcript = std::mem::take(&mut world.transcript);
    world.check(&transcript);
    world.sentinels.values().flat_map(Sentinel::open_problems).for_each(problems::assert_well_formed);
    transcript
}

/// Runs steps that are separated by semicolons.
fn steps<'a>(world: &'a mut Option<World>, script: &str) -> &'a mut World {
    for line in script.split(';') {
        step(world, line);
    }
    world.as_mut().unwrap()
}

fn play(script: &str) -> String {
    let mut world = None;
    let mut out = String::new();
    for line in script.lines().filter(|line| line.starts_with(['>', '#'])) {
        out.push_str(line);
        out.push('\n');
        if let Some(args) = line.strip_prefix('>') {
            for transcript in step(&mut world, args) {
                out.push_str(&transcript);
                out.push('\n');
            }
        }
    }
    out
}

#[test]
fn stories_match_golden_output() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/quick/sentinel/golden");
    let mut paths: Vec<_> = std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()).collect();
    // `VEDETTE_STORY=held` runs only the scripts whose file name contains `held`.
    let wanted = std::env::var("VEDETTE_STORY").unwrap_or_default();
    paths.retain(|path| path.file_name().unwrap().to_string_lossy().contains(&wanted));
    paths.sort();
    assert!(!paths.is_empty());
    let mut different = Vec::new();
    for path in paths {
        let script = std::fs::read_to_string(&path).unwrap();
        let played = play(&script);
        if std::env::var_os("VEDETTE_BLESS").is_some() {
            std::fs::write(&path, &played).unwrap();
        } else if played != script {
            different.push(format!("{}:\n{played}", path.display()));
        }
    }
    assert!(different.is_empty(), "{}", different.join("\n"));
}

/// Regression: an isolated sentinel kept publishing the old master with a high epoch, and Redis Sentinels
/// followed it.
#[test]
fn sentinel_without_quorum_contact_publishes_no_hello() {
    let mut world = World::new(3, 2, true, "safe", 1, 0);
    world.run(3000);
    assert_eq!(world.hellos.len(), 3 * 3, "with quorum contact, all sentinels publish on all servers");
    let alone = world.leader();
    world.isolate(alone);
    // Hellos sent before it detects the partition are still correct.
    world.run(1000);
    world.hellos.clear();
    world.run(25_000);
    assert_eq!(world.hellos.len(), 2 * 3, "{:?}", world.hellos);
    assert!(world.hellos.iter().all(|&(id, _)| id != alone));
}

/// Regression: a new leader waited only for its own configured lease, although its predecessor had granted a
/// longer one.
#[test]
fn new_leader_waits_for_predecessors_longer_leases() {
    let mut world = World::new(3, 2, true, "safe", 1, 0);
    world.set_lease(6000);
    world.restart_fleet(&[1, 2, 3]);
    world.run(3000);
    world.set_lease(500);
    let leader = world.leader();
    for id in (1..=3).filter(|id| *id != leader).chain([leader]) {
        world.sentinels.remove(&id);
        world.start_sentinel(id);
        world.run(300);
    }
    world.vanish(&Address::new("127.0.0.1", 6379));
    let masters = |world: &World| -> BTreeSet<u16> {
        world.sentinels.values().map(|s| s.ledger().group("m").unwrap().master.port).collect()
    };
    world.run(4000);
    assert_eq!(masters(&world), BTreeSet::from([6379]), "the old master may still hold a lease");
    world.run(5000);
    assert!(!masters(&world).contains(&6379));
    // Once those leases expire, the shorter duration is committed and applies.
    world.run(10_000);
    let committed = world.sentinels.values().map(|s| s.ledger().fleet.lease_ms).collect::<BTreeSet<_>>();
    assert_eq!(committed, BTreeSet::from([Some(500)]));
}

/// Regression: the master kept the newer sync set that it had in the same epoch, so it confirmed writes through a
/// replica that no failover would have read.
#[test]
fn master_takes_the_sync_set_of_restored_sentinels() {
    let mut world = None;
    let script = "world; run 3000; copy disks; kill 6381; run 2000; restart 6381; run 3000; restore disks; \
                  kill 6381; run 5000";
    for line in script.split(';') {
        step(&mut world, line);
    }
    let world = world.unwrap();
    assert_eq!(world.group_status().sync_set, [Address::new("127.0.0.1", 6380)]);
    assert_eq!(world.nodes[&Address::new("127.0.0.1", 6379)].peers, ["127.0.0.1:6380"]);
}

/// Our epochs must exceed those that an earlier fleet left on a server. Exceeding an epoch near the maximum
/// would leave none for any group.
#[test]
fn implausibly_high_epoch_is_ignored() {
    let epochs = |world: &World| -> Vec<u64> {
        let status = |sentinel: &Sentinel| sentinel.status(Now::at_millis(0));
        world.sentinels.values().map(|sentinel| status(sentinel).groups[0].epoch).collect()
    };
    for (shown, is_exceeded) in [(1_000_000, true), (9_007_199_254_740_992, false)] {
        let mut world = World::new(3, 2, true, "safe", 1, 0);
        world.run(3000);
        let before = epochs(&world);
        assert!(before.iter().all(|epoch| *epoch < 1000), "{before:?}");
        world.nodes.get_mut(&Address::new("127.0.0.1", 6380)).unwrap().epoch = shown;
        world.run(10_000);
        let after = epochs(&world);
        if is_exceeded {
            assert!(after.iter().all(|epoch| *epoch > shown), "{after:?}");
        } else {
            assert_eq!(after, before);
        }
    }
}
