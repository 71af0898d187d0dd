//! End-to-end failover drills: every scenario on real processes, and faulty fleets that must not pass.

use crate::support::fleet::{Fleet, GROUP};
use crate::support::{Wire, eventually, fleet_port_base, vedette};
use serde_json::Value;
use std::process::{Child, Command, Output, Stdio};
use std::time::{Duration, Instant};

const PATIENCE: Duration = Duration::from_secs(180);

fn drill(args: &[&str]) -> Command {
    let mut command = Command::new(vedette());
    command.arg("drill").args(args).stdin(Stdio::null());
    command
}

fn scorecards(output: &Output) -> Vec<Value> {
    let text = String::from_utf8_lossy(&output.stdout);
    let stderr = String::from_utf8_lossy(&output.stderr);
    serde_json::from_str(&text).unwrap_or_else(|error| panic!("{error}:\n{text}\n{stderr}"))
}

fn failed_checks(card: &Value) -> Vec<&str> {
    let checks = card["checks"].as_array().unwrap();
    checks
        .iter()
        .filter(|check| check["passed"] == false)
        .map(|check| check["name"].as_str().unwrap())
        .collect()
}

/// Whether a process has this directory on its command line.
fn any_process_mentions(dir: &std::path::Path) -> bool {
    let name = dir.to_string_lossy().into_owned();
    let processes = std::fs::read_dir("/proc").unwrap().flatten();
    processes.into_iter().any(|process| {
        let args = std::fs::read(process.path().join("cmdline")).unwrap_or_default();
        String::from_utf8_lossy(&args).contains(&name)
    })
}

/// All scenarios pass on a healthy build, each is reported in every form, and nothing is left behind.
#[test]
fn every_scenario_passes_and_leaves_nothing_behind() {
    let dir = tempfile::tempdir().unwrap();
    let (html, junit, scratch) =
        (dir.path().join("report.html"), dir.path().join("report.xml"), dir.path().join("scratch"));
    std::fs::create_dir(&scratch).unwrap();
    let base = fleet_port_base().to_string();
    let output = drill(&["--all", "--down-after", "3000", "--port-base", &base, "--json", "--html"])
        .arg(&html)
        .arg("--junit")
        .arg(&junit)
        .env("TMPDIR", &scratch)
        .output()
        .unwrap();
    let cards = scorecards(&output);
    let names: Vec<&str> = cards.iter().map(|card| card["scenario"].as_str().unwrap()).collect();
    let on_a_group = ["kill", "hang", "isolate", "planned", "leader-and-master", "restart-empty", "flap"];
    assert_eq!(
        names,
        [on_a_group.as_slice(), &["kill-shard", "interrupt-move", "slow", "kill-zone"]].concat()
    );
    for card in &cards {
        assert_eq!(card["verdict"], "passed", "{}: {}", card["scenario"], card["summary"]);
        assert_eq!(card["writes"]["lost"], 0);
        assert!(card["gap_us"].as_u64().is_some() && card["writes"]["promised"].as_u64() > Some(20));
    }
    let has_check = |card: &Value, name: &str| {
        card["checks"].as_array().unwrap().iter().any(|check| check["name"] == name)
    };
    for name in ["other-shards-serve", "other-shards-data", "cluster-recovered"] {
        assert!(has_check(&cards[7], name) && has_check(&cards[8], name), "{name}");
    }
    for name in ["move-finished", "moved-keys", "moved-writes", "no-ask-or-tryagain"] {
        assert!(has_check(&cards[8], name), "{name}");
    }
    assert!(has_check(&cards[10], "as-forecast"));
    assert_eq!(output.status.code(), Some(0));
    let page = std::fs::read_to_string(&html).unwrap();
    assert!(page.contains("All 11 drills passed") && page.matches("timeline wide").count() == 11);
    let xml = std::fs::read_to_string(&junit).unwrap();
    assert_eq!((xml.matches("<testsuite ").count(), xml.matches("<failure").count()), (11, 0));
    let left: Vec<_> = std::fs::read_dir(&scratch).unwrap().flatten().map(|entry| entry.path()).collect();
    assert!(left.is_empty(), "{left:?}");
    eventually("no process of a fleet is left", || !any_process_mentions(&scratch));
}

#[test]
fn a_synchronous_master_that_restarts_empty_acknowledges_nothing() {
    let base = fleet_port_base().to_string();
    let scenario = ["restart-empty", "--durability", "sync", "--json"];
    let output = drill(&scenario).args(["--down-after", "3000", "--port-base", &base]).output().unwrap();
    let card = &scorecards(&output)[0];
    assert_eq!(card["verdict"], "passed", "{}", card["summary"]);
    assert_eq!(card["writes"]["promised"], card["writes"]["acknowledged"]);
}

#[test]
fn synchronous_drills_check_every_acknowledged_write() {
    let base = fleet_port_base().to_string();
    let scenarios = ["interrupt-move", "--shards", "2", "--durability", "sync", "--proxy", "--json"];
    let output = drill(&scenarios).args(["--down-after", "3000", "--port-base", &base]).output().unwrap();
    let card = &scorecards(&output)[0];
    assert_eq!(card["verdict"], "passed", "{}", card["summary"]);
    assert_eq!(card["durability"], "sync");
    assert!(card["proxy"]["acknowledged"].as_u64() > Some(100), "{card}");
    for count in ["errors", "closed_connections", "doubled_writes", "lost_writes", "wrong_replies"] {
        assert_eq!(card["proxy"][count], 0, "{count}");
    }
    assert_eq!(card["writes"]["promised"], card["writes"]["acknowledged"]);
    assert!(
        card["checks"].to_string().contains("acknowledged writes to the moved slots are stored once"),
        "{card}"
    );
}

#[test]
fn a_cluster_survives_the_loss_of_a_zone() {
    let base = fleet_port_base().to_string();
    let scenario = ["kill-zone", "--shards", "2", "--durability", "sync", "--json"];
    let output = drill(&scenario).args(["--down-after", "3000", "--port-base", &base]).output().unwrap();
    let card = &scorecards(&output)[0];
    assert_eq!(card["verdict"], "passed", "{}", card["summary"]);
    let progress = String::from_utf8_lossy(&output.stderr);
    assert!(progress.contains("server-1, server-6, sentinel-1 were"), "{progress}");
    assert!(card["checks"].to_string().contains("other-shards-data"), "{card}");
}

#[test]
fn a_live_zone_drill_is_refused_if_the_fleet_would_not_survive() {
    let fleet = Fleet::builder().directive("availability-zone", "a").start();
    let sentinel = format!("127.0.0.1:{}", fleet.sentinels[0].port);
    eventually("the master has a zone", || status(&fleet)["groups"][0]["master"]["zone"] == "a");
    let output = drill(&["kill-zone", "--live", "--yes", "-s", &sentinel]).output().unwrap();
    assert_eq!(output.status.code(), Some(2), "{output:?}");
    assert!(String::from_utf8_lossy(&output.stderr).contains("not survive the loss of a"), "{output:?}");
}

/// No failover takes under 1 ms, so the guarantees hold but the SLO is missed.
#[test]
fn unachievable_slo_is_reported_as_missed() {
    let base = fleet_port_base().to_string();
    let mut command = drill(&["planned", "--slo-gap-ms", "1ms", "--port-base", &base, "--json"]);
    // Unlike the flag, the variable is not refused.
    let unused = format!("127.0.0.1:{}", crate::support::free_port());
    let output = command.env("VEDETTE_SENTINEL", unused).output().unwrap();
    assert!(output.stderr.starts_with(b"This drill runs on a temporary fleet."), "{output:?}");
    let cards = scorecards(&output);
    assert_eq!(cards[0]["verdict"], "slo-missed", "{}", cards[0]["summary"]);
    assert_eq!(failed_checks(&cards[0]), ["slo-gap"]);
    assert_eq!(output.status.code(), Some(1));
}

#[test]
fn usage_error_exits_2_and_lists_scenarios() {
    let output = drill(&["dance"]).output().unwrap();
    assert_eq!(output.status.code(), Some(2));
    assert!(String::from_utf8_lossy(&output.stderr).contains("leader-and-master"));
    let output = drill(&["isolate", "--live", "--yes", "-s", "127.0.0.1:1"]).output().unwrap();
    assert_eq!(output.status.code(), Some(2), "{output:?}");
}

#[test]
fn a_drill_without_live_ignores_the_sentinel_and_says_so() {
    let output = drill(&["planned", "--sentinel", "127.0.0.1:1"]).output().unwrap();
    assert_eq!(output.status.code(), Some(0), "{output:?}");
    assert!(String::from_utf8_lossy(&output.stderr).contains("warning: --sentinel is ignored"), "{output:?}");
}

/// A `vedette drill --live` process on a running fleet.
struct LiveDrill {
    child: Child,
}

impl LiveDrill {
    fn start(fleet: &Fleet, args: &[&str]) -> Self {
        Self::start_at(fleet, fleet.sentinels[0].port, args)
    }

    /// Waits for a dry run to pass first, because a late reply can briefly block a drill.
    fn start_at(fleet: &Fleet, sentinel: u16, args: &[&str]) -> Self {
        let asked = ["SENTINEL", "DRILL", "START", GROUP, args[0], "COOL-DOWN-SECONDS", "0", "DRYRUN"];
        fleet.wait("a drill is allowed", PATIENCE, || {
            Wire::once(sentinel, &asked).is_some_and(|reply| reply.error().is_none())
        });
        let sentinel = format!("127.0.0.1:{sentinel}");
        let child = drill(args)
            .args(["--live", "--yes", "--json", "--sentinel", &sentinel])
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        LiveDrill { child }
    }

    /// Calls `meanwhile` repeatedly until the drill ends.
    fn follow(mut self, mut meanwhile: impl FnMut()) -> Output {
        let began = Instant::now();
        while self.child.try_wait().unwrap().is_none() {
            assert!(began.elapsed() < PATIENCE, "the drill does not end");
            meanwhile();
            std::thread::sleep(Duration::from_millis(5));
        }
        self.child.wait_with_output().unwrap()
    }
}

fn status(fleet: &Fleet) -> Value {
    let reply = Wire::once(fleet.sentinels[0].port, &["SENTINEL", "STATUS"]);
    reply.and_then(|reply| serde_json::from_str(reply.as_str()?).ok()).unwrap_or(Value::Null)
}

fn drill_key(port: u16, purpose: &str) -> Option<String> {
    let keys = Wire::once(port, &["KEYS", &format!("vedette:drill:*{purpose}")])?;
    Some(keys.as_array()?.first()?.as_str()?.to_owned())
}

fn keys_left(fleet: &Fleet) -> usize {
    let master = fleet.master().unwrap();
    let keys = Wire::once(master, &["KEYS", "vedette:drill:*"]).unwrap();
    keys.as_array().unwrap().len()
}

/// On a live fleet the master exits and later regains its role. The drill leaves no keys, and the next one is
/// refused during the cool-down.
#[test]
fn live_kill_passes_and_restores_master() {
    let mut fleet = Fleet::start();
    let master = fleet.master().unwrap();
    let index = fleet.index_of(master);
    let live = LiveDrill::start(&fleet, &["kill", GROUP, "--cool-down", "0s"]);
    let mut ended = 0;
    let output = live.follow(|| {
        // What systemd does with `Restart=on-failure`.
        if let Some(status) = fleet.data[index].ended() {
            assert!(!status.success(), "{status}");
            ended += 1;
            fleet.data[index].start();
        }
    });
    let cards = scorecards(&output);
    assert_eq!(cards[0]["verdict"], "passed", "{}\n{}", cards[0]["summary"], fleet.logs());
    assert_eq!((output.status.code(), ended), (Some(0), 1));
    assert_eq!(fleet.master(), Some(master), "the old master is master again");
    assert_eq!(keys_left(&fleet), 0);
    let progress = String::from_utf8_lossy(&output.stderr);
    assert!(progress.contains("is the master now") && !progress.contains("+switch-master"), "{progress}");
    fleet.wait("the status shows the verdict", PATIENCE, || {
        let drills = status(&fleet)["drills"].clone();
        drills["results"][0]["verdict"] == "passed" && drills["running"].is_null()
    });

    let output = LiveDrill::start(&fleet, &["planned"]).follow(|| {});
    assert_eq!(output.status.code(), Some(2));
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(stderr.contains("cool-down"), "{stderr}");
}

#[test]
fn a_master_that_refuses_faults_blocks_only_the_drills_that_need_them() {
    let fleet = Fleet::start();
    let denied = Wire::once(fleet.master().unwrap(), &["ACL", "SETUSER", "default", "-vedette|drill"]);
    assert!(denied.unwrap().error().is_none());
    let refusal = |scenario: &str| {
        let asked = ["SENTINEL", "DRILL", "START", GROUP, scenario, "COOL-DOWN-SECONDS", "0", "DRYRUN"];
        Wire::once(fleet.sentinels[0].port, &asked).unwrap().error().map(str::to_owned)
    };
    fleet.wait("a planned drill is allowed", PATIENCE, || refusal("planned").is_none());
    fleet.wait("a kill drill is refused", PATIENCE, || {
        refusal("kill").is_some_and(|why| why.contains("would not crash or hang") && why.contains("NOPERM"))
    });
}

/// Deleting writes that WAIT acknowledged must fail the drill and emit an event.
#[test]
fn a_lost_write_fails_a_live_drill() {
    let fleet = Fleet::start();
    let live = LiveDrill::start(&fleet, &["planned", "--cool-down", "0", "--stay"]);
    let mut removed = 0;
    let output = live.follow(|| {
        // The WAIT after a single write may have timed out, and then its loss is allowed.
        if removed >= 10 {
            return;
        }
        let Some(master) = fleet.master() else { return };
        let Some(key) = drill_key(master, "canary") else { return };
        for number in 1..=20 {
            let reply = Wire::once(master, &["SREM", &key, &number.to_string()]);
            removed += reply.and_then(|reply| reply.as_integer()).unwrap_or(0);
        }
    });
    assert!(removed > 0, "nothing was removed in time");
    let cards = scorecards(&output);
    assert_eq!(cards[0]["verdict"], "failed", "{}", cards[0]["summary"]);
    assert!(failed_checks(&cards[0]).contains(&"no-loss"), "{}", cards[0]["summary"]);
    assert_eq!(output.status.code(), Some(1));
    eventually("+drill-failed is emitted", || {
        let status = status(&fleet);
        let events = status["events"].as_array().cloned().unwrap_or_default();
        events.iter().any(|event| event["kind"] == "+drill-failed")
    });
}

/// The sentinels read a server's memory settings rarely, so the drill must not rely on the status for them.
#[test]
fn eviction_under_a_new_memory_limit_is_no_loss() {
    let fleet = Fleet::start();
    let live = LiveDrill::start(&fleet, &["planned", "--cool-down", "0", "--stay"]);
    let mut has_evicted = false;
    let output = live.follow(|| {
        let Some(master) = fleet.master().filter(|_| !has_evicted) else { return };
        let Some(baseline) = drill_key(master, "baseline") else { return };
        let ttl = || Wire::once(master, &["TTL", &baseline]).and_then(|reply| reply.as_integer());
        // The drill sets the expiry times only after it has created all its keys.
        if ttl() <= Some(0) {
            return;
        }
        let set_limit = |port, bytes| {
            fleet.write(port, &["CONFIG", "SET", "maxmemory-policy", "volatile-ttl", "maxmemory", bytes]);
        };
        set_limit(master, "1");
        Wire::once(master, &["SET", "page", "1"]);
        fleet.data.iter().for_each(|server| set_limit(server.port, "1gb"));
        // A master evicts nothing while it lacks its lease or is being replaced.
        fleet.wait("the server answers", PATIENCE, || ttl().inspect(|&ttl| has_evicted = ttl < 0).is_some());
    });
    assert!(has_evicted, "nothing was evicted in time");
    let card = &scorecards(&output)[0];
    assert_eq!(card["verdict"], "passed", "{}", card["summary"]);
    assert!(card["checks"].to_string().contains("the cache evicted"), "{}", card["checks"]);
}

/// The CLI must not keep waiting for a dead sentinel. An aborted drill exits with status 2.
#[test]
fn cli_follows_drill_after_its_sentinel_dies() {
    let mut fleet = Fleet::start();
    let leader = fleet.leader();
    let asked = (leader + 1) % fleet.sentinels.len();
    let (leader, port) = (fleet.sentinels[leader].port, fleet.sentinels[asked].port);
    let live = LiveDrill::start_at(&fleet, port, &["planned", "--cool-down", "0", "--stay"]);
    fleet.wait("the contacted sentinel reports the drill as running", PATIENCE, || {
        Wire::once(port, &["SENTINEL", "DRILL", "STATUS"]).is_some_and(|reply| reply.as_str().is_some())
    });
    // By then the CLI has its reply and the canary is still warming up.
    std::thread::sleep(Duration::from_millis(200));
    fleet.sentinels[asked].kill();
    let ended = Wire::once(leader, &["SENTINEL", "DRILL", "ABORT"]);
    assert!(ended.as_ref().is_some_and(vedette::base::resp::Reply::is_ok), "{ended:?}");
    let output = live.follow(|| {});
    assert_eq!(scorecards(&output)[0]["verdict"], "aborted");
    assert_eq!(output.status.code(), Some(2));
}

/// Regression: such a drill started without data, and its scorecard crashed every sentinel permanently.
#[test]
fn drill_is_refused_if_canary_lacks_permission() {
    let extra = "users: [\"default on nopass ~* &* +@all -sentinel|status\"]\n";
    let fleet = Fleet::builder().extra(extra).start();
    let port = fleet.sentinels[0].port;
    fleet.wait("the drill is refused with a hint", PATIENCE, || {
        let start = ["SENTINEL", "DRILL", "START", GROUP, "planned", "COOL-DOWN-SECONDS", "0"];
        let reply = Wire::once(port, &start);
        reply
            .and_then(|reply| reply.error().map(str::to_owned))
            .is_some_and(|error| error.contains("sentinel-user"))
    });
    let drills = Wire::once(port, &["SENTINEL", "DRILL", "LIST"]).unwrap();
    let drills: Value = serde_json::from_str(drills.as_str().unwrap()).unwrap();
    assert!(drills["running"].is_null() && drills["results"] == serde_json::json!([]), "{drills}");
}

/// The leader runs a drill scheduled in sentinel.yaml, and a missed SLO emits an event.
#[test]
fn scheduled_drill_runs_and_reports_missed_slo() {
    let extra = "drills:\n  - name: often\n    group: mymaster\n    scenario: planned\n    schedule: \"*/5 * * * * *\"\n    cool-down-seconds: 0\n    slo-gap-ms: 1\n    return-master: no\n";
    let fleet = Fleet::builder().extra(extra).start();
    let began = Instant::now();
    let result = loop {
        let drills = status(&fleet)["drills"]["results"].clone();
        if let Some(result) = drills.as_array().and_then(|all| all.iter().find(|r| r["verdict"] != "aborted"))
        {
            break result.clone();
        }
        assert!(
            began.elapsed() < PATIENCE,
            "no scheduled drill ran: {}\n{}",
            status(&fleet)["drills"],
            fleet.logs()
        );
        std::thread::sleep(Duration::from_millis(100));
    };
    assert_eq!((&result["name"], &result["verdict"]), (&"often".into(), &"slo-missed".into()), "{result}");
    fleet.wait("the event is emitted and the next drill is scheduled", PATIENCE, || {
        let status = status(&fleet);
        let mut events = status["events"].as_array().into_iter().flatten();
        events.any(|event| event["kind"] == "+drill-slo-missed")
            && status["drills"]["scheduled"][0]["name"] == "often"
    });
}
