//! Cached scripts and scan cursors carry over to replicas and across restarts.

use super::*;
use crate::support::scan::{COMMANDS, ELEMENTS, Scan, fill};
use vedette::base::stdx::sha1;

const AOF: &[&str] = &["--appendonly", "yes", "--appendfsync", "always", "--save", ""];

fn has_script(server: &Process, text: &str) -> bool {
    let reply = server.connect().ask(&["SCRIPT", "EXISTS", &sha1::hex(text.as_bytes())]);
    reply.as_array().is_some_and(|flags| flags == [Reply::Integer(1)])
}

fn load(server: &Process, text: &str) {
    assert_accepted(&server.connect().ask(&["SCRIPT", "LOAD", text]));
}

fn catch_up(replica: &Process, master: &Process) {
    let end = offset(master);
    eventually("the replica catches up", || follows(replica) && offset(replica) >= end);
}

/// Takes many lines of the AOF, and more than one step of a resend.
fn long_script() -> String {
    format!("return [[{}]]", "\r\n#P:1:0".repeat(3000))
}

#[test]
fn replicas_keep_the_script_cache_of_their_master() {
    let (master, mut replica, stock) = (Process::vedette(&[]), Process::vedette(AOF), Process::redis(&[]));
    load(&master, "return 'early'");
    load(&replica, "return 'stale'");
    follow(&replica, &master);
    follow(&stock, &master);
    assert!(has_script(&replica, "return 'early'") && !has_script(&replica, "return 'stale'"));

    let mut client = master.connect();
    for line in ["MULTI", "SET a 1", "SCRIPT FLUSH", "SET b 1", "EXEC"] {
        assert_accepted(&client.line(line));
    }
    load(&master, &long_script());
    // The replica does not see that the oldest script is still in use.
    for number in 0..=500 {
        client.line(&format!("EVAL return({number}) 0"));
        client.line("EVAL return(0) 0");
    }
    let cached = |server: &Process| {
        ["return 'early'", "return(1)", "return(0)", "return(500)", &long_script()]
            .map(|it| has_script(server, it))
    };
    catch_up(&replica, &master);
    assert_eq!(cached(&replica), [false, false, true, true, true]);
    catch_up(&stock, &master);
    same_content(&master, &stock);

    assert!(replica.connect().line("SCRIPT FLUSH").is_ok());
    client.line("CLIENT KILL TYPE replica");
    eventually("a partial resync repairs the cache", || cached(&replica) == cached(&master));
    assert!(client.line("INFO stats").as_str().unwrap().contains("sync_full:2\r"));
    assert_eq!(replica.terminate(), Some(0));
    replica.restart();
    assert_eq!(cached(&replica), cached(&master));
}

#[test]
fn scripts_and_cursors_survive_a_restart_from_each_kind_of_file() {
    let commands = [AOF, &["--aof-use-rdb-preamble", "no"]].concat();
    for directives in [&["--save", "900", "1"], AOF, &commands] {
        let (mut master, replica) = (Process::vedette(directives), Process::vedette(&[]));
        follow(&replica, &master);
        load(&master, &long_script());
        fill(&mut master.connect(), "");
        for rewrites in [false, true] {
            if rewrites {
                assert_accepted(&master.connect().line("BGREWRITEAOF"));
                eventually("the rewrite ends", || {
                    master
                        .connect()
                        .line("INFO persistence")
                        .as_str()
                        .unwrap()
                        .contains("aof_rewrite_in_progress:0")
                });
            }
            catch_up(&replica, &master);
            assert_eq!(master.terminate(), Some(0));
            master.restart();
            assert!(has_script(&master, &long_script()), "{directives:?}");
            for command in COMMANDS {
                let scan = Scan::new(command, "").finish(&mut [master.connect(), replica.connect()]);
                assert_eq!((scan.returned, scan.empty_pages), (ELEMENTS, 0), "{command} {directives:?}");
            }
        }
    }
}

#[test]
fn a_scan_is_complete_on_servers_with_other_orders_and_encodings() {
    let compact = ["--hash-max-listpack-entries", "9999", "--zset-max-listpack-entries", "9999"];
    let servers = [Process::redis(&[]), Process::vedette(&[]), Process::vedette(&compact)];
    servers.iter().for_each(|server| fill(&mut server.connect(), ""));
    for (command, bundled) in COMMANDS.iter().flat_map(|command| [(command, 1), (command, 2)]) {
        let mut scan = Scan::new(command, "");
        scan.step(&mut servers[0].connect());
        scan.finish(&mut [servers[bundled].connect()]);
        Scan::new(command, "").finish(&mut [servers[0].connect(), servers[bundled].connect()]);
    }
}

#[test]
fn stored_records_stay_readable_and_redis_skips_them() {
    for (mut server, is_bundled) in [(Process::vedette(AOF), true), (Process::redis(AOF), false)] {
        server.kill();
        std::fs::remove_dir_all(server.path("appendonlydir")).unwrap();
        std::fs::write(server.path("appendonly.aof"), include_bytes!("../../released/level-8/records.aof"))
            .unwrap();
        server.restart();
        assert_eq!(server.connect().line("DBSIZE"), Reply::Integer(2));
        for name in ["loaded", "evaluated"] {
            assert_eq!(has_script(&server, &format!("return '{name}'")), is_bundled, "{name}");
        }
        for name in ["flushed", "evicted", "torn", "newer", "unfinished"] {
            assert!(!has_script(&server, &format!("return '{name}'")), "{name}");
        }
    }
}
