//! Plans and merges that real shards rarely produce. `tests/real_processes/proxy/cluster.rs` has the usual ones.

use super::*;
use crate::base::model::cluster::key_slot;
use crate::proxy::commands::{CommandTable, ScriptCache};

fn plan_of(line: &str, in_multi: bool) -> Plan {
    let argv: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
    let options = PlanOptions { splits: true, in_multi, is_authenticated: true };
    plan(CommandTable::new().classify(&argv), &argv, options)
}

/// In the replies and the result, `;` stands for CRLF.
fn merged(line: &str, replies: &[&str]) -> String {
    let Plan::Fanout(mut fanout) = plan_of(line, false) else { panic!("{line} is not a fan-out") };
    let replies: Vec<String> = replies.iter().map(|reply| reply.replace(';', "\r\n")).collect();
    let mut out = Vec::new();
    assert_eq!(fanout.merge(&replies, &ScriptCache::new(0), &mut out), Merged::Done);
    String::from_utf8(out).unwrap().replace("\r\n", ";")
}

#[test]
fn a_request_goes_to_the_slot_of_its_first_key() {
    for line in [
        "GET k",
        "MGET k {k}2",
        "RENAME k other",
        "OBJECT ENCODING k",
        "MEMORY USAGE k",
        "EVAL source 1 k argument",
        "XREADGROUP GROUP streams c STREAMS k >",
        "BLMPOP 1 1 k LEFT",
        "BITOP AND k other",
        "SPUBLISH k message",
    ] {
        assert!(matches!(plan_of(line, false), Plan::Slot(slot) if slot == key_slot(b"k")), "{line}");
    }
    for line in ["GET", "PING", "EVAL source 0", "NOSUCH k", "CLIENT KILL ID 7", "CLIENT UNBLOCK 7"] {
        assert!(matches!(plan_of(line, false), Plan::Home), "{line}");
    }
}

#[test]
fn every_command_has_a_plan_for_any_number_of_arguments() {
    let table = CommandTable::new();
    for command in crate::all_commands().flat_map(|row| row.subcommands.iter().chain([row])) {
        let mut argv: Vec<&[u8]> = command.spec.name.split('|').map(str::as_bytes).collect();
        for arg in [b"2", b"1", b"0", b"a", b"b", b"c", b"d"] {
            for in_multi in [false, true] {
                let options = PlanOptions { splits: true, in_multi, is_authenticated: true };
                let is_fanout = matches!(plan(table.classify(&argv), &argv, options), Plan::Fanout(_));
                assert!(!(in_multi && is_fanout), "{}", command.spec.name);
            }
            argv.push(arg);
        }
    }
}

#[test]
fn an_error_says_whether_other_parts_took_effect() {
    assert_eq!(merged("DEL a b", &[":0;", "-NOPERM x;"]), "-NOPERM x;");
    assert_eq!(merged("EXISTS a b", &[":1;", "-NOPERM x;"]), "-NOPERM x;");
    assert_eq!(merged("FUNCTION LOAD code", &["-ERR exists;"]), "-ERR exists;");
    assert!(merged("DEL a b", &[":1;", "-NOPERM x;"]).starts_with("-PARTIAL "));
    assert!(merged("MSET a 1 b 2", &["-MASTERDOWN x;", "+OK;"]).starts_with("-PARTIAL "));
}

#[test]
fn differing_replies_are_merged() {
    assert_eq!(merged("SCRIPT KILL", &["-NOTBUSY x;", "+OK;"]), "+OK;");
    assert_eq!(merged("SCRIPT KILL", &["-NOTBUSY x;", "-UNKILLABLE x;"]), "-UNKILLABLE x;");
    assert_eq!(merged("SCRIPT EXISTS a b", &["*2;:1;:1;", "*2;:0;:1;"]), "*2;:0;:1;");
    assert_eq!(merged("WAITAOF 1 1 5", &["*2;:1;:0;", "*2;:0;:2;"]), "*2;:0;:0;");
    assert_eq!(merged("PUBSUB NUMSUB c", &["*2;$1;c;:1;", "*2;$1;c;:2;"]), "*2;$1;c;:3;");
    assert_eq!(merged("SLOWLOG GET 1", &["*1;*2;:9;:100;", "*1;*2;:1;:200;"]), "*1;*2;:1;:200;");
    assert_eq!(merged("RANDOMKEY", &["_;", "$1;k;", "_;"]), "$1;k;");
    assert!(merged("MGET a b", &["*1;_;", "*0;"]).starts_with("-ERR "));
}

#[test]
fn info_counts_the_keys_of_all_shards() {
    let bulk = |text: &str| format!("${};{text};", text.len() + text.matches(';').count());
    let replies = [
        bulk("cluster_enabled:1;maxmemory:0;used_memory:1;;# Keyspace;"),
        bulk("maxmemory:9;used_memory:2;# Keyspace;db0:keys=5,expires=1,avg_ttl=100;"),
        bulk("maxmemory:9;used_memory:3;# Keyspace;db0:keys=6,expires=3,avg_ttl=500;"),
    ];
    assert_eq!(
        merged("INFO", &replies.each_ref().map(String::as_str)),
        bulk("cluster_enabled:0;maxmemory:0;used_memory:6;;# Keyspace;db0:keys=11,expires=4,avg_ttl=400;")
    );
}

#[test]
fn info_reports_a_failed_save_on_any_shard() {
    let good = "$50;rdb_last_bgsave_status:ok;rdb_last_save_time:10;;";
    let failed = "$50;rdb_last_bgsave_status:err;rdb_last_save_time:5;;";
    assert_eq!(merged("INFO", &[good, failed]), failed);
}

#[test]
fn a_client_is_idle_only_if_it_is_on_every_shard() {
    let list = |fields: &str| {
        let line = format!("id=5000000000000000 {fields}\n");
        format!("${};{line};", line.len())
    };
    let home = list("age=9 idle=5 flags=N cmd=ping");
    for activity in ["idle=0 flags=N cmd=get", "idle=5 flags=b cmd=blpop"] {
        let other = list(&format!("age=7 {activity}"));
        assert_eq!(merged("CLIENT LIST", &[&home, &other]), list(&format!("age=9 {activity}")));
    }
}
