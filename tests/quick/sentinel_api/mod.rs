//! Golden tests of the SENTINEL commands.
//!
//! A script line `> args` is sent in RESP2 and `3> args` in RESP3; `= name` selects the state snapshot. The
//! reply follows, with CRLF shown as line ends. `VEDETTE_BLESS=1` rewrites the replies; review them before
//! committing.

use std::path::Path;
use vedette::base::model::Address;
use vedette::base::model::policy::Mode;
use vedette::base::resp::decode::split_words;
use vedette::base::resp::{Protocol, Writer};
use vedette::sentinel::api::{
    self, ApiSnapshot, GroupFacts, InstanceFacts, Outcome, PeerFacts, ProcessFacts, ReplicaFacts, ScriptFacts,
};

const MY_ID: &str = "0123456789abcdef0123456789abcdef01234567";

fn instance(port: u16, master: bool) -> InstanceFacts {
    InstanceFacts {
        address: Address::new("127.0.0.1", port),
        run_id: format!("{port:040}"),
        connected: true,
        pending: 0,
        ping_sent_ms: None,
        last_ok_ms: 120,
        last_reply_ms: 120,
        s_down_ms: None,
        o_down_ms: None,
        info_age_ms: Some(800),
        info: Some("role:x\r\n".into()),
        reports_master: master,
        role_reported_ms: 9000,
        bundled: true,
        offset: Some(4711),
    }
}

fn replica(port: u16) -> ReplicaFacts {
    ReplicaFacts {
        instance: instance(port, false),
        link_up: true,
        link_down_ms: 0,
        follows: Some(Address::new("127.0.0.1", 6379)),
        priority: 100,
        is_announced: true,
        in_sync: true,
        promoted: false,
        reconf: None,
    }
}

fn healthy() -> ApiSnapshot {
    let peer = |id: u64| PeerFacts {
        learner: false,
        id,
        run_id: format!("{id:040}"),
        address: Address::new("127.0.0.1", 26379 + id as u16),
        connected: true,
        heard_ms: Some(30),
    };
    ApiSnapshot {
        members: Vec::new(),
        left: false,
        my_id: MY_ID.to_owned(),
        node: 1,
        announce: Some(Address::new("127.0.0.1", 26379)),
        fresh: true,
        raft_role: "leader",
        raft_term: 3,
        raft_leader: Some(1),
        raft_applied: 17,
        groups: vec![GroupFacts {
            zones: Vec::new(),
            restore: None,
            name: "mymaster".to_owned(),
            epoch: 2,
            mode: Mode::Safe,
            quorum: 2,
            down_after_ms: 5000,
            failover_timeout_ms: 60_000,
            parallel_syncs: 1,
            notification_script: None,
            client_reconfig_script: None,
            master: instance(6379, true),
            master_fault: None,
            replicas: vec![replica(6380), replica(6381)],
            in_sync: vec![Address::new("127.0.0.1", 6380), Address::new("127.0.0.1", 6381)],
            sync_quorum: 1,
            lease_ms: Some(480),
            by_replicas: false,
            situation: "ok".to_owned(),
            failover_state: None,
            scheduled: None,
            failover_forced: false,
            switchover_awaits_hook: false,
            durability: Default::default(),
        }],
        peers: vec![peer(2), peer(3)],
        timers: vec![("INFO-PERIOD", 1000), ("TILT-PERIOD", 0), ("LEASE", 500)],
        webhooks: vec!["ops".into()],
        process: ProcessFacts {
            pid: 42,
            port: 26379,
            uptime_s: 90_000,
            clients: 2,
            connections_total: 5,
            commands_total: 9,
            cpu_user_ms: 1234,
            cpu_system_ms: 1500,
            os: "Linux".to_owned(),
            log_level: "notice",
            ..ProcessFacts::default()
        },
        resolve_hostnames: true,
        blast_radius_percent: 0,
        hides_hostnames: false,
        sentinel_login: (String::new(), false),
        deny_scripts_reconfig: true,
        removed: vec!["gone".to_owned()],
        simulated_failures: 0,
        scripts: Vec::new(),
    }
}

fn facts(name: &str) -> ApiSnapshot {
    let mut facts = healthy();
    match name {
        "healthy" => {}
        "master-down" => {
            let group = &mut facts.groups[0];
            group.master.s_down_ms = Some(700);
            group.master.o_down_ms = Some(300);
            group.master.connected = false;
            group.master.ping_sent_ms = Some(5700);
            group.situation = "down".into();
            for replica in &mut group.replicas {
                replica.link_up = false;
                replica.link_down_ms = 5000;
            }
            group.failover_state = Some("select_slave".to_owned());
        }
        "scripts" => {
            facts.deny_scripts_reconfig = false;
            facts.simulated_failures = 3;
            facts.groups[0].notification_script = Some("/usr/local/bin/told".to_owned());
            facts.groups[0].client_reconfig_script = Some("/usr/local/bin/moved".to_owned());
            let script = |args: &[&str], pid, time_ms, retries| ScriptFacts {
                argv: args.iter().map(|&word| word.to_owned()).collect(),
                pid,
                time_ms,
                retries,
            };
            facts.scripts = vec![
                script(&["/usr/local/bin/told", "+sdown", "master mymaster 127.0.0.1 6379"], Some(77), 12, 0),
                script(&["/usr/local/bin/moved", "mymaster", "leader", "start"], None, 30_000, 2),
            ];
        }
        "moving" => {
            facts.groups[0].failover_state = Some("wait_promotion".to_owned());
            facts.groups[0].failover_forced = true;
            facts.groups[0].replicas[0].promoted = true;
            facts.groups[0].replicas[1].reconf = Some("reconf_inprog");
        }
        "unannounced" => facts.groups[0].replicas[0].is_announced = false,
        "cut-off" => {
            facts.fresh = false;
            facts.raft_role = "follower";
            facts.raft_leader = None;
            for peer in &mut facts.peers {
                peer.connected = false;
                peer.heard_ms = Some(6000);
            }
        }
        "cut-off-without-groups" => {
            facts = self::facts("cut-off");
            facts.groups.clear();
        }
        "cut-off-available" => {
            facts = self::facts("cut-off");
            facts.groups[0].mode = Mode::Available;
        }
        other => panic!("unknown facts '{other}'"),
    }
    facts
}

fn answer(facts: &ApiSnapshot, protocol: Protocol, line: &str) -> String {
    let args = split_words(line.as_bytes()).expect("balanced quotes");
    let argv: Vec<&[u8]> = args.iter().map(Vec::as_slice).collect();
    let mut out = Vec::new();
    let outcome = api::execute(facts, &argv, &mut Writer::new(&mut out, protocol));
    if outcome != Outcome::Replied {
        out.extend_from_slice(format!("({outcome:?})\r\n").as_bytes());
    }
    String::from_utf8(out).unwrap().replace("\r\n", "\n")
}

#[test]
fn replies_match_golden_scripts() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/quick/sentinel_api/golden");
    let bless = std::env::var_os("VEDETTE_BLESS").is_some();
    let mut count = 0;
    for entry in std::fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        let text = std::fs::read_to_string(&path).unwrap();
        let mut state = facts("healthy");
        let mut actual = String::new();
        let mut skip = false;
        for line in text.lines() {
            let asked = match line.split_once("> ") {
                Some(("", args)) => Some((Protocol::Resp2, args)),
                Some(("3", args)) => Some((Protocol::Resp3, args)),
                _ => None,
            };
            if let Some((protocol, args)) = asked {
                actual.push_str(&format!("{line}\n{}", answer(&state, protocol, args)));
                skip = true;
                count += 1;
            } else if let Some(name) = line.strip_prefix("= ") {
                state = facts(name);
                actual.push_str(&format!("{line}\n"));
                skip = false;
            } else if !skip {
                actual.push_str(&format!("{line}\n"));
            }
        }
        if bless && actual != text {
            std::fs::write(&path, &actual).unwrap();
            continue;
        }
        assert_eq!(actual, text, "{}", path.display());
    }
    assert!(count > 60, "only {count} requests were found");
}

/// Sends every command in the product's own list, with arguments from its help and unexpected ones.
#[test]
fn no_request_causes_a_panic() {
    let facts = healthy();
    let nonsense: [&[u8]; 9] =
        [b"", b"\xff\xfe", b"-1", b"99999999999999999999", b"mymaster", b"*", b"TO", b"SET", b"%s%n"];
    let listed = answer(&facts, Protocol::Resp2, "COMMAND LIST");
    let commands: Vec<&str> = listed.lines().filter(|line| !line.starts_with(['*', '$'])).collect();
    assert!(commands.contains(&"ping") && commands.contains(&"sentinel|drill"), "{listed}");
    let help = answer(&facts, Protocol::Resp2, "SENTINEL HELP");
    let mut rng = fastrand::Rng::with_seed(7);
    for command in commands {
        let name: Vec<&[u8]> = command.split('|').map(str::as_bytes).collect();
        let family = format!("+{} ", command.trim_start_matches("sentinel|").to_ascii_uppercase());
        let usage = help.lines().filter_map(|line| line.strip_prefix(&family));
        let options = usage.flat_map(|usage| usage.split(|c: char| !c.is_ascii_uppercase() && c != '-'));
        let options = options.filter(|word| word.starts_with(|c: char| c.is_ascii_uppercase()));
        let args: Vec<&[u8]> = nonsense.into_iter().chain(options.map(str::as_bytes)).collect();
        for length in 0..7 {
            for _ in 0..50 {
                let mut argv = name.clone();
                argv.extend((0..length).map(|_| args[rng.usize(..args.len())]));
                let mut out = Vec::new();
                let outcome = api::execute(&facts, &argv, &mut Writer::new(&mut out, Protocol::Resp2));
                let silent = match outcome {
                    Outcome::Replied
                    | Outcome::Publish
                    | Outcome::Simulate { .. }
                    | Outcome::LogLevel(_)
                    | Outcome::Close => false,
                    Outcome::Submit { .. }
                    | Outcome::Status
                    | Outcome::Incidents { .. }
                    | Outcome::Incident { .. }
                    | Outcome::Explain { .. }
                    | Outcome::Forecast { .. }
                    | Outcome::Takeover
                    | Outcome::Drill(_)
                    | Outcome::Cluster(_)
                    | Outcome::Settings(_)
                    | Outcome::SharedStatus { .. }
                    | Outcome::Shutdown => true,
                };
                assert_eq!(out.is_empty(), silent, "{argv:?}: {outcome:?}");
            }
        }
    }
}
