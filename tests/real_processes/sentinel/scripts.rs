//! Redis Sentinel scripts and hooks run once per fleet, not once per sentinel, even if the leader crashes.

use crate::support::fleet::{Fleet, GROUP, PATIENT_RAFT, field};
use crate::support::{DEADLINE, Wire, vedette};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;
use vedette::base::resp::Reply;

fn program(dir: &Path, name: &str, text: &str) -> PathBuf {
    let path = dir.join(name);
    std::fs::write(&path, format!("#!/bin/sh\n{text}\n")).unwrap();
    std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o700)).unwrap();
    path
}

fn lines(path: &Path) -> Vec<String> {
    std::fs::read_to_string(path).unwrap_or_default().lines().map(str::to_owned).collect()
}

fn my_id(port: u16) -> Option<String> {
    Wire::once(port, &["SENTINEL", "MYID"])?.as_str().map(str::to_owned)
}

#[test]
fn scripts_do_not_inherit_the_allocator_options_of_the_sentinel() {
    let dir = tempfile::tempdir().unwrap();
    let log = dir.path().join("environment");
    let script = program(dir.path(), "notify", &format!("{{ env; echo END; }} >> '{}'", log.display()));
    let extra = format!("    notification-script: {}\n", script.display());
    let mut fleet = Fleet::builder().extra(extra).start();
    let own = std::fs::read(format!("/proc/{}/environ", fleet.sentinels[0].pid().as_raw_nonzero())).unwrap();
    assert!(String::from_utf8_lossy(&own).contains("MIMALLOC_"));
    let master = fleet.index_of(fleet.master().unwrap());
    fleet.data[master].kill();
    fleet.wait("the script has run", DEADLINE, || lines(&log).iter().any(|line| line == "END"));
    let is_inherited = |name| lines(&log).iter().any(|line| line.starts_with(name));
    assert!(is_inherited("PATH="));
    assert!(!is_inherited("MIMALLOC_PURGE_DELAY=") && !is_inherited("MIMALLOC_ALLOW_THP="));
}

#[test]
fn scripts_and_hooks_run_once_for_the_fleet_and_survive_its_leader() {
    let dir = tempfile::tempdir().unwrap();
    let at = |name: &str| dir.path().join(name);
    let logging_script = |name: &str, what: &str| {
        program(dir.path(), name, &format!("{what} >> '{}'", at(&format!("{name}.log")).display()))
    };
    // An event whose script always fails must not block the others.
    let notify_script = logging_script("told", "[ \"$1\" = +elected-leader ] && exit 1; echo \"$1|$2\"");
    let reconfig_script = logging_script("moved", "echo \"$*\"");
    let done = logging_script("done", "{ cat; echo; }");
    let asked = logging_script("asked", "{ cat; echo; }");
    // A new leader reruns jobs that may not have run, so avoid leader changes until the end.
    let extra = format!(
        "    notification-script: {}\n    client-reconfig-script: {}\nhooks:\n  pre-failover: {{ program: {}, deadline-milliseconds: 20000 }}\n  post-failover: {{ program: {}, deadline-milliseconds: 20000 }}\n{PATIENT_RAFT}",
        notify_script.display(),
        reconfig_script.display(),
        asked.display(),
        done.display()
    );
    let mut fleet = Fleet::builder().extra(extra).down_after_ms(5000).start();
    let first = fleet.master().unwrap();
    let index = fleet.index_of(first);
    fleet.data[index].kill();
    let (second, _) = fleet.await_switch(first, DEADLINE);
    let switched = format!("+switch-master|{GROUP} 127.0.0.1 {first} 127.0.0.1 {second}");
    let ended =
        |name: &str| lines(&at(name)).iter().filter(|line| line.starts_with("+failover-end|")).count();
    // The dead master is also reported down as a replica, and its return is reported as a replica's.
    let replica_sdown =
        format!("+sdown|slave 127.0.0.1:{first} 127.0.0.1 {first} @ {GROUP} 127.0.0.1 {second}");
    let sdown = format!("+sdown|master {GROUP} 127.0.0.1 {first}");
    // Scripts run concurrently, so the script of a later event can finish first.
    fleet.wait("the scripts have run", DEADLINE, || {
        ended("told.log") > 0
            && [&sdown, &switched, &replica_sdown]
                .into_iter()
                .all(|line| lines(&at("told.log")).contains(line))
            && !lines(&at("moved.log")).is_empty()
            && !lines(&at("done.log")).is_empty()
    });
    let all = lines(&at("told.log"));
    assert_eq!(all.iter().filter(|line| **line == switched).count(), 1, "{all:#?}");
    assert!(!all.iter().any(|line| line.starts_with("+slave|")), "only warnings: {all:#?}");
    let expected = format!("{GROUP} leader start 127.0.0.1 {first} 127.0.0.1 {second}");
    assert_eq!(lines(&at("moved.log")), [expected.as_str()]);
    assert_eq!(lines(&at("asked.log")).len(), 1);
    let hook_input: serde_json::Value = serde_json::from_str(&lines(&at("asked.log"))[0]).unwrap();
    assert_eq!((hook_input["group"].as_str(), hook_input["cause"].as_str()), (Some(GROUP), Some("crashed")));
    let event: serde_json::Value = serde_json::from_str(&lines(&at("done.log"))[0]).unwrap();
    assert_eq!(event["kind"], "+failover-end");

    // The leader crashes during the next failover; its successor completes it, including the scripts.
    fleet.data[index].start();
    fleet.await_replicas(second);
    fleet.wait("both replicas are in the sync set again", DEADLINE, || {
        let reply = Wire::once(fleet.sentinels[fleet.leader()].port, &["SENTINEL", "MASTER", GROUP]);
        reply
            .and_then(|map| field(&map, "vedette-in-sync-set"))
            .is_some_and(|set| set.split(',').count() == 2)
    });
    let leader = fleet.leader();
    let port = fleet.sentinels[leader].port;
    let follower = fleet.sentinels[(leader + 1) % 3].port;
    fleet.wait("only the failing script is still pending", DEADLINE, || {
        let left = Wire::once(follower, &["SENTINEL", "PENDING-SCRIPTS"]);
        matches!(left, Some(Reply::Array(scripts)) if scripts.len() == 1)
    });
    let identity = my_id(port).unwrap();
    assert!(identity.len() == 40 && identity.bytes().all(|b| b.is_ascii_hexdigit()), "{identity}");
    let reply = Wire::once(port, &["SENTINEL", "SIMULATE-FAILURE", "crash-after-promotion"]);
    assert!(reply.is_some_and(|reply| reply.is_ok()));
    // The reply may be lost in the crash. Sent to another sentinel, a repeat would start a second failover.
    fleet.wait("the failover starts", DEADLINE, || {
        let has_started = || fleet.sentinels[leader].log().contains("crash-after-promotion: exiting");
        has_started() || Wire::once(port, &["SENTINEL", "FAILOVER", GROUP]).is_some_and(|reply| reply.is_ok())
    });
    let mut status = None;
    let deadline = std::time::Instant::now() + DEADLINE;
    while status.is_none() && std::time::Instant::now() < deadline {
        status = fleet.sentinels[leader].ended();
        std::thread::sleep(Duration::from_millis(20));
    }
    assert_eq!(status.and_then(|status| status.code()), Some(99), "{}", fleet.logs());
    fleet.sentinels[leader].kill();
    let (third, _) = fleet.await_switch(second, DEADLINE);
    let switched = format!("{GROUP} leader start 127.0.0.1 {second} 127.0.0.1 {third}");
    fleet.wait("the next leader runs the script", DEADLINE, || lines(&at("moved.log")).contains(&switched));
    assert_eq!(lines(&at("moved.log")), [expected, switched], "the script is not rerun for the first switch");

    // It restarts with the same ID.
    fleet.sentinels[leader].start();
    fleet.wait("it answers again", DEADLINE, || my_id(port).is_some());
    assert_eq!(my_id(port), Some(identity));
}

/// The command must return as soon as the attempt is vetoed, not wait for its timeout.
#[test]
fn veto_ends_manual_failover_and_its_record() {
    let dir = tempfile::tempdir().unwrap();
    let refuses = program(dir.path(), "refuses", "echo 'not before noon'; exit 1");
    let extra = format!(
        "hooks:\n  pre-failover: {{ program: {}, deadline-milliseconds: 20000 }}\n{PATIENT_RAFT}",
        refuses.display()
    );
    let fleet = Fleet::builder().extra(extra).down_after_ms(5000).start();
    let sentinel = format!("127.0.0.1:{}", fleet.sentinels[0].port);
    let ask =
        |args: &[&str]| Command::new(vedette()).args(args).args(["--sentinel", &sentinel]).output().unwrap();
    let variants: [&[&str]; 2] = [&[], &["--force"]];
    for flags in variants {
        let mut args = vec!["failover", GROUP, "--follow", "40"];
        args.extend(flags);
        let asked = ask(&args);
        let output = String::from_utf8_lossy(&asked.stderr);
        assert_eq!(asked.status.code(), Some(1), "{output}");
        assert!(output.contains("aborted: not before noon"), "{output}\n{}", fleet.logs());
    }
    let records = ask(&["incidents", GROUP, "--json"]);
    let records: serde_json::Value = serde_json::from_slice(&records.stdout).unwrap();
    let end = |record: &serde_json::Value| format!("{} {}", record["outcome"], record["reason"]);
    let ends: Vec<String> = records.as_array().unwrap().iter().map(end).collect();
    assert_eq!(ends, [r#""aborted" "not before noon""#; 2]);
}

#[test]
fn agents_get_leases_while_a_switchover_waits_for_its_hook() {
    let dir = tempfile::tempdir().unwrap();
    let running = dir.path().join("running");
    let text = format!("touch '{0}'; while [ -e '{0}' ]; do sleep 0.05; done; exit 1", running.display());
    let extra = format!(
        "hooks:\n  pre-failover: {{ program: {}, deadline-milliseconds: 30000 }}\n{PATIENT_RAFT}",
        program(dir.path(), "waits", &text).display()
    );
    let fleet = Fleet::builder().extra(extra).down_after_ms(5000).start();
    let (leader, master) = (fleet.sentinels[fleet.leader()].port, fleet.master().unwrap().to_string());
    let request = std::thread::spawn(move || Wire::once(leader, &["SENTINEL", "FAILOVER", GROUP]));
    fleet.wait("the hook runs", DEADLINE, || running.exists());
    let reply = Wire::once(leader, &["SENTINEL", "VOUCH", GROUP, "127.0.0.1", &master]).unwrap();
    assert_eq!(reply.as_array().unwrap()[0].as_str(), Some("master"));
    std::fs::remove_file(&running).unwrap();
    request.join().unwrap();
}

/// A hung sentinel must trigger a notification, not only a flag change.
#[test]
fn hung_sentinel_is_reported_and_fleet_is_unhealthy_until_it_resumes() {
    let dir = tempfile::tempdir().unwrap();
    let log = dir.path().join("told.log");
    let notify_script = program(dir.path(), "told", &format!("echo \"$1|$2\" >> '{}'", log.display()));
    let extra = format!("    notification-script: {}\n", notify_script.display());
    let fleet = Fleet::builder().extra(extra).start();
    let master = fleet.master().unwrap();
    let leader = fleet.leader();
    let (hung, asked) = (&fleet.sentinels[(leader + 1) % 3], &fleet.sentinels[(leader + 2) % 3]);
    let status = || {
        let address = format!("127.0.0.1:{}", asked.port);
        let output = Command::new(vedette()).args(["status", "--sentinel", &address]).output().unwrap();
        (output.status.code(), String::from_utf8_lossy(&output.stdout).into_owned())
    };
    fleet.wait("the fleet is healthy", DEADLINE, || status().0 == Some(0));
    let subject = format!(
        "sentinel {} 127.0.0.1 {} @ {GROUP} 127.0.0.1 {master}",
        my_id(hung.port).unwrap(),
        hung.port
    );
    hung.stop();
    let down = format!("+sdown|{subject}");
    fleet.wait("the script receives +sdown", DEADLINE, || lines(&log).contains(&down));
    fleet.wait("the status shows the down sentinel and the remaining quorum", DEADLINE, || {
        let (code, output) = status();
        code == Some(1) && output.contains("is down: 2 of 3 are left, and a failover needs 2.")
    });
    hung.resume();
    let back = format!("-sdown|{subject}");
    fleet.wait("the script receives -sdown", DEADLINE, || lines(&log).contains(&back));
    fleet.wait("the fleet is healthy again", DEADLINE, || status().0 == Some(0));
}
