//! Shared users beside the servers' own files: edits, deleted users, large files and new servers.

use super::shared_users::{accepts, ask, await_stored, ok, ports, query, stored_file};
use crate::support::fleet::{Builder, Daemon, Fleet, GROUP, info_field};
use crate::support::{DEADLINE, Process, free_port};
use rustix::process::Signal;
use std::fs;
use vedette::base::model::shared_state::SharedStatus;

/// Replaces the file in one step. On a busy disk, a file that is written in place can stay empty for seconds.
fn write_users(fleet: &Fleet, index: usize, text: &str) {
    let dir = fleet.dir.path().join(&fleet.data[index].name);
    fs::write(dir.join("users.new"), text).unwrap();
    fs::rename(dir.join("users.new"), dir.join("users.acl")).unwrap();
}

/// Each server gets an aclfile with this text.
fn start(builder: &Builder, text: &str) -> Fleet {
    let mut fleet = builder.data_only();
    for index in 0..fleet.data.len() {
        fleet.data[index].kill();
        write_users(&fleet, index, text);
        fleet.data[index].add_arguments(&["--aclfile", "users.acl"]);
        fleet.data[index].start();
    }
    builder.add_sentinels(&mut fleet);
    fleet.await_ready(fleet.data.len() - 1);
    // Without a replica, the master may not be supervised yet, and would keep ACL changes to itself.
    fleet.wait("the master has a lease", DEADLINE, || {
        info_field(fleet.data[0].port, "vedette_vouched").is_none_or(|lease| lease == "yes")
    });
    fleet
}

fn restart(fleet: &mut Fleet, index: usize) {
    await_stored(fleet, index, &[]);
    fleet.data[index].kill();
    fleet.data[index].start();
}

/// Repeats a change that a busy machine has delayed.
fn commit(fleet: &Fleet, port: u16, line: &str) -> String {
    let mut reply = String::new();
    fleet.wait("the change is decided", DEADLINE, || {
        reply = query(port, &[line]);
        !reply.starts_with("TRYAGAIN")
    });
    reply
}

/// Even a single sentinel refuses the query for a moment after a stall.
fn shared(fleet: &Fleet) -> SharedStatus {
    let mut reply = String::new();
    fleet.wait("the sentinel has quorum contact", DEADLINE, || {
        reply = ask(fleet.sentinels[0].port, &format!("SENTINEL SHARED STATUS {GROUP}"));
        !reply.starts_with("NOQUORUM")
    });
    serde_json::from_str(&reply).expect(&reply)
}

/// The evidence and the remedy of a problem of this kind, once it is listed.
fn await_problem(fleet: &Fleet, kind: &str) -> String {
    let mut text = None;
    fleet.wait(kind, DEADLINE, || {
        text = problem(fleet, kind);
        text.is_some()
    });
    text.unwrap()
}

fn problem(fleet: &Fleet, kind: &str) -> Option<String> {
    let found = fleet.status().problems.into_iter().find(|problem| problem.kind.name() == kind);
    found.map(|problem| format!("{} {}", problem.evidence, problem.remedy))
}

fn lines(prefix: &str, count: usize) -> String {
    (0..count).map(|number| format!("user {prefix}{number} on >secret ~* +@read +@write\n")).collect()
}

/// Returns when the server has loaded its aclfile.
fn reload(fleet: &Fleet, index: usize) {
    let count = || fleet.data[index].log().matches("loaded the users from aclfile").count();
    let before = count();
    fleet.data[index].signal(Signal::HUP);
    fleet.wait("the file is reloaded", DEADLINE, || count() > before);
}

#[test]
fn an_edit_applies_once_every_file_has_it() {
    let file = "user guest on >secret\nuser shop on >leaked\nuser team on >secret\n";
    let mut fleet = start(&Fleet::builder().nodes(2).sentinels(1), "");
    let servers @ [master, replica] = ports(&fleet);
    (0..2).for_each(|index| write_users(&fleet, index, file));
    servers.into_iter().for_each(|port| ok(port, "ACL LOAD"));

    write_users(&fleet, 1, "user shop on >fresh\n");
    restart(&mut fleet, 1);
    let text = await_problem(&fleet, "users-overridden");
    assert!(text.contains(&format!(":{replica} ")) && text.contains("'guest', 'shop', 'team'"), "{text}");
    assert!(text.contains("ACL LOAD") && !text.contains(&format!(":{master}")), "{text}");

    // The removal of `team` shows that the leader has compared the files.
    write_users(&fleet, 0, "user guest on >secret\nuser shop on >other\n");
    fleet.wait("the removal applies", DEADLINE, || servers.iter().all(|&port| !accepts(port, "team secret")));
    for port in servers {
        assert!(
            accepts(port, "shop leaked") && accepts(port, "guest secret") && !accepts(port, "shop fresh")
        );
    }

    write_users(&fleet, 0, "user shop ~* resetkeys on >fresh\n");
    reload(&fleet, 0);
    fleet.wait("the edits apply", DEADLINE, || {
        servers.iter().all(|&port| accepts(port, "shop fresh") && !accepts(port, "guest secret"))
    });
    assert!(!accepts(master, "shop leaked") && !accepts(replica, "shop leaked"));
    fleet.wait("the files agree", DEADLINE, || problem(&fleet, "users-overridden").is_none());
    fleet.wait("no file needs a tombstone", DEADLINE, || shared(&fleet).deleted_users.is_empty());
}

#[test]
fn a_server_that_stays_down_does_not_keep_a_removed_user() {
    let mut fleet =
        start(&Fleet::builder().nodes(3).sentinels(1).down_after_ms(1000), "user guest on >secret\n");
    let [master, replica, lost] = ports(&fleet);
    // With this down-after, a stall of the master starts a failover.
    assert_eq!(commit(&fleet, master, "ACL SETUSER guest +ping"), "OK");
    fleet.wait("the replicas have the change", DEADLINE, || {
        [replica, lost].iter().all(|&port| query(port, &["ACL LIST"]).contains("+ping"))
    });
    fleet.data[2].kill();
    (0..2).for_each(|index| write_users(&fleet, index, "user other off\n"));
    (0..2).for_each(|index| reload(&fleet, index));
    fleet.wait("the removal applies", DEADLINE, || {
        [master, replica].iter().all(|&port| !accepts(port, "guest secret"))
    });
    fleet.data[2].start();
    fleet.wait("the returning server follows the group", DEADLINE, || !accepts(lost, "guest secret"));
    assert!(!accepts(master, "guest secret"));
}

#[test]
fn the_password_of_the_sentinels_can_change_on_either_side_first() {
    let secret = tempfile::NamedTempFile::new().unwrap();
    let line = |password: &str| format!("user watch on >{password} ~* &* +@all\n");
    fs::write(secret.path(), "first\n").unwrap();
    let login = format!("    auth-user: watch\n    auth-pass-file: {}\n", secret.path().display());
    let mut fleet = start(&Fleet::builder().nodes(2).sentinels(1).extra(login), &line("first"));
    let servers @ [master, _] = ports(&fleet);
    let await_change = |fleet: &Fleet, old: &str, new: &str| {
        let has_changed =
            |port| accepts(port, &format!("watch {new}")) && !accepts(port, &format!("watch {old}"));
        fleet.wait("only the new password works", DEADLINE, || servers.into_iter().all(has_changed));
    };

    fs::write(secret.path(), "second\n").unwrap();
    fleet.sentinels[0].signal(Signal::HUP);
    fleet.sentinels[0].await_log("new secrets loaded");
    assert!(commit(&fleet, master, "ACL SETUSER watch resetpass >other").contains("would lock out"));
    fleet.wait("the sentinel's new password counts", DEADLINE, || {
        query(master, &["ACL SETUSER watch resetpass >second"]) == "OK"
    });
    await_change(&fleet, "first", "second");

    (0..2).for_each(|index| write_users(&fleet, index, &line("third")));
    (0..2).for_each(|index| reload(&fleet, index));
    fs::write(secret.path(), "third\n").unwrap();
    await_change(&fleet, "second", "third");

    // After a restart of everything, no link with the old password is left to commit the edit.
    for index in 0..2 {
        fleet.wait("the server knows the sentinels' user", DEADLINE, || {
            fs::read_to_string(stored_file(&fleet, index)).unwrap().contains("is_sentinel_user")
        });
        await_stored(&fleet, index, &[]);
    }
    fleet.sentinels.iter_mut().chain(&mut fleet.data).for_each(Daemon::kill);
    (0..2).for_each(|index| write_users(&fleet, index, &line("fourth")));
    fs::write(secret.path(), "fourth\n").unwrap();
    fleet.data.iter_mut().chain(&mut fleet.sentinels).for_each(Daemon::start);
    await_change(&fleet, "third", "fourth");
    fleet.await_ready(1);

    let master = fleet.master().unwrap();
    assert_eq!(commit(&fleet, master, "ACL SETUSER next on >fourth ~* &* +@all"), "OK");
    fleet.sentinel_command(fleet.sentinels[0].port, &["SENTINEL", "SET", GROUP, "auth-user", "next"]);
    fleet.wait("the link changes to the new user", DEADLINE, || {
        query(master, &["CLIENT LIST"])
            .lines()
            .any(|line| line.contains("-cmd ") && line.contains(" user=next "))
    });
}

#[test]
fn an_edit_that_precedes_a_command_does_not_undo_it() {
    let mut fleet = start(&Fleet::builder().nodes(2).sentinels(1), "user back on >old\n");
    let [master, replica] = ports(&fleet);
    (0..2).for_each(|index| write_users(&fleet, index, "user guest on >secret\n"));
    ok(master, "ACL LOAD");
    assert_eq!(ask(master, "ACL DELUSER guest brief"), "1");
    ok(master, "ACL SETUSER back on >new");
    ok(master, "ACL SETUSER back +ping");
    ok(master, "ACL SAVE");
    fleet.wait("only the unloaded file needs a tombstone", DEADLINE, || {
        shared(&fleet).deleted_users == ["guest"]
    });
    restart(&mut fleet, 1);
    assert!(await_problem(&fleet, "users-overridden").contains(&format!(":{replica} ")));
    assert!(
        [master, replica].iter().all(|&port| !accepts(port, "guest secret") && accepts(port, "back new"))
    );
}

#[test]
fn user_directives_count_like_the_lines_of_an_aclfile() {
    let builder = Fleet::builder().nodes(2).sentinels(1);
    let mut fleet = builder.data_only();
    let [master, replica] = ports(&fleet);
    let (name, home) = (fleet.data[1].name.clone(), fleet.dir.path().join(&fleet.data[1].name));
    let (conf, users) = (home.join("redis.conf"), home.join("users.conf"));
    let text = format!("port {replica}\ndir {}\nreplicaof 127.0.0.1 {master}\n", home.display());
    fs::write(&conf, format!("{text}include {}\n", users.display())).unwrap();
    fs::write(&users, "user shop on >old\n").unwrap();
    fleet.data[1].kill();
    let args = vec!["server".to_owned(), conf.display().to_string()];
    fleet.data[1] = Daemon::new(name, replica, crate::support::vedette(), args, home.join("log")).started();
    builder.add_sentinels(&mut fleet);
    fleet.await_ready(1);

    ok(master, "ACL SETUSER shop on >shared");
    fs::write(&users, "user shop on >edited\nuser guest on >secret\n").unwrap();
    assert_eq!(ask(master, "ACL DELUSER guest"), "0");
    restart(&mut fleet, 1);
    assert!(await_problem(&fleet, "users-overridden").contains("ACL LIST"));
    assert!(
        [master, replica].iter().all(|&port| !accepts(port, "guest secret") && accepts(port, "shop shared"))
    );
    // Only the line of `shop` was written after the last command on its user.
    let id = info_field(master, "vedette_group_id").unwrap();
    let edits = query(replica, &[&format!("VEDETTE GETSHARED {GROUP} EDITS GROUPID {id}")]);
    assert!(edits.contains("shop") && !edits.contains("guest"), "{edits}");
}

#[test]
fn only_the_text_of_a_line_decides_whether_it_is_an_edit() {
    let file = "user gone on >secret\nuser shop on >secret\n";
    let mut fleet = start(&Fleet::builder().nodes(2).sentinels(1), file);
    let [master, replica] = ports(&fleet);
    assert_eq!(ask(master, "ACL DELUSER gone"), "1");
    ok(master, "ACL SETUSER shop off");
    ok(master, "ACL SETUSER shop on");
    write_users(&fleet, 0, &file.replace("shop on", "shop off"));
    write_users(&fleet, 1, &file.replace("shop on", "shop  off"));
    fleet.data[1].add_arguments(&["--acl-pubsub-default", "allchannels"]);
    restart(&mut fleet, 1);
    fleet.wait("the group takes the edit", DEADLINE, || !accepts(master, "shop secret"));
    assert!(!accepts(master, "gone secret") && !accepts(replica, "gone secret"));
}

#[test]
fn an_empty_file_changes_the_group_only_with_acl_load() {
    let mut fleet =
        start(&Fleet::builder().nodes(2).sentinels(1), "user shop on >old\nuser own on >secret\n");
    let [master, replica] = ports(&fleet);
    ok(master, "ACL SETUSER shop resetpass >new");
    write_users(&fleet, 1, "");
    restart(&mut fleet, 1);
    assert!(await_problem(&fleet, "users-overridden").contains("'shop'"));
    assert!(accepts(master, "shop new") && accepts(replica, "shop new"));
    write_users(&fleet, 1, "user shop on >old\nuser own on >secret\n");
    reload(&fleet, 1);
    assert!(accepts(replica, "shop new") && accepts(replica, "own secret"));

    write_users(&fleet, 1, "");
    reload(&fleet, 1);
    assert_eq!(query(replica, &["ACL USERS"]), "default shop ");
    assert_eq!(commit(&fleet, replica, "ACL LOAD"), "OK");
    assert_eq!(ask(master, "ACL USERS"), "default ");
}

#[test]
fn a_saved_file_is_no_change_and_a_missing_line_grants_nothing() {
    let builder = Fleet::builder().nodes(2).sentinels(1).directive("redis-compatibility", "latest");
    let mut fleet = start(&builder, "user own on >secret\n");
    let [master, replica] = ports(&fleet);
    ok(master, "ACL SETUSER default -flushall");
    ok(replica, "ACL SAVE");
    ok(replica, "ACL LOAD");
    assert_eq!(shared(&fleet).users, ["default"]);

    write_users(&fleet, 1, "user own on >secret\n");
    restart(&mut fleet, 1);
    assert!(query(replica, &["ACL GETUSER default"]).contains("-flushall"));
}

#[test]
fn servers_can_save_one_aclfile_at_the_same_time() {
    let dir = tempfile::tempdir().unwrap();
    let aclfile = dir.path().join("users.acl");
    fs::write(&aclfile, lines("user-", 100)).unwrap();
    let servers = [(); 3].map(|()| Process::vedette(&["--aclfile", aclfile.to_str().unwrap()]));
    std::thread::scope(|scope| {
        for port in servers.iter().map(|server| server.port) {
            scope.spawn(move || (0..30).for_each(|_| ok(port, "ACL SAVE")));
        }
    });
    assert_eq!(fs::read_to_string(&aclfile).unwrap().lines().count(), 101);
}

#[test]
fn tombstones_make_room_for_the_next_file_at_once() {
    let fleet = start(&Fleet::builder().nodes(1).sentinels(1), "");
    for round in 0..8 {
        write_users(&fleet, 0, &lines(&format!("{round}{}", "n".repeat(5000)), 200));
        assert_eq!(commit(&fleet, fleet.data[0].port, "ACL LOAD"), "OK");
    }
}

#[test]
fn no_reload_opens_the_group_or_locks_out_its_sentinels() {
    let secret = tempfile::NamedTempFile::new().unwrap();
    fs::write(secret.path(), "watch-secret\n").unwrap();
    let watch = "user watch on >watch-secret ~* &* +@all\n";
    let builder = Fleet::builder()
        .nodes(2)
        .sentinels(1)
        .directive("masteruser", "watch")
        .directive("masterauth", "watch-secret")
        .extra(format!("    auth-user: watch\n    auth-pass-file: {}\n", secret.path().display()));
    let fleet = start(&builder, &format!("{watch}user default on >data ~* &* +@all\n"));
    let servers @ [master, replica] = ports(&fleet);
    let admin = |port, line| query(port, &["AUTH watch watch-secret", line]);

    write_users(&fleet, 1, &format!("{watch}user guest on >secret\n"));
    assert_eq!(admin(replica, "ACL LOAD"), "OK");
    for port in servers {
        assert!(
            ask(port, "PING").starts_with("NOAUTH") && accepts(port, "data") && accepts(port, "guest secret")
        );
    }

    write_users(&fleet, 0, &format!("{watch}user guest on >secret\n"));
    assert_eq!(admin(master, "ACL LOAD"), "OK");
    assert_eq!(admin(master, "ACL SETUSER watch -flushall"), "OK");
    await_stored(&fleet, 1, &["AUTH watch watch-secret"]);
    (0..2).for_each(|index| write_users(&fleet, index, "user other off\n"));
    fleet.data[1].signal(Signal::HUP);
    let text = await_problem(&fleet, "shared-state-not-applied");
    assert!(text.contains("would lock out"), "{text}");
    assert!(
        servers.iter().all(|&port| accepts(port, "watch watch-secret") && !accepts(port, "guest secret"))
    );
    write_users(&fleet, 1, watch);
    fleet.data[1].signal(Signal::HUP);
    fleet.wait("the problem ends", DEADLINE, || problem(&fleet, "shared-state-not-applied").is_none());
}

#[test]
fn requirepass_file_outlasts_a_missing_or_stale_line() {
    let dir = tempfile::tempdir().unwrap();
    let (password, aclfile) = (dir.path().join("password"), dir.path().join("users.acl"));
    fs::write(&password, "current\n").unwrap();
    for (text, admitted) in [
        ("", "current"),
        ("user default on nopass ~* +@all", "current"),
        ("user default on >leaked ~* +@all", "current"),
        ("user default on >current >second ~* +@all", "current second"),
    ] {
        fs::write(&aclfile, text).unwrap();
        let [password, aclfile] = [&password, &aclfile].map(|path| path.to_str().unwrap());
        let server = Process::vedette(&["--requirepass-file", password, "--aclfile", aclfile]);
        for _ in 0..2 {
            let logins = ["leaked", "current", "second"].into_iter().filter(|it| accepts(server.port, it));
            assert_eq!(Vec::from_iter(logins).join(" "), admitted, "{text}");
            assert!(ask(server.port, "PING").starts_with("NOAUTH"), "{text}");
            assert_eq!(query(server.port, &["AUTH current", "ACL LOAD"]), "OK");
        }
        assert_eq!(query(server.port, &["AUTH current", "ACL SAVE"]), "OK");
        let reply = query(server.port, &["AUTH current", "ACL SETUSER default resetpass >new", "ACL SAVE"]);
        assert!(reply.contains("the next start would replace the passwords"), "{text}: {reply}");
    }
}

#[test]
fn a_revocation_without_a_leader_outlasts_the_return_to_sharing() {
    let fleet = start(&Fleet::builder().nodes(2).sentinels(1), "");
    let [master, replica] = ports(&fleet);
    ok(master, "ACL SETUSER guest on >secret");
    fleet.wait("the replica has the user", DEADLINE, || accepts(replica, "guest secret"));
    ok(replica, "CONFIG SET share-users no");
    assert_eq!(ask(replica, "ACL DELUSER guest"), "1");
    assert!(ask(replica, "ACL SAVE").contains("would give 'guest' the group's definition"));
    ok(replica, "CONFIG SET share-users yes");
    assert!(!accepts(replica, "guest secret"));
    fleet.wait("the group takes the deletion", DEADLINE, || !accepts(master, "guest secret"));
    fleet.wait("nothing is unsaved", DEADLINE, || ask(replica, "ACL SAVE") == "OK");
}

#[test]
fn deleted_users_leave_nothing_and_do_not_return_with_a_server_that_was_down() {
    let mut fleet = start(&Fleet::builder().sentinels(1), "user early on >secret\n");
    let [master, _, absent] = ports(&fleet);
    ok(master, "ACL SETUSER saved on >secret");
    ok(absent, "ACL SAVE");
    await_stored(&fleet, 2, &[]);
    fleet.data[2].kill();
    for round in 0..4 {
        (0..2).for_each(|index| write_users(&fleet, index, &lines(&format!("round-{round}-"), 700)));
        for index in 0..2 {
            assert_eq!(commit(&fleet, fleet.data[index].port, "ACL LOAD"), "OK");
        }
    }
    for index in 0..2 {
        write_users(&fleet, index, "");
        assert_eq!(commit(&fleet, fleet.data[index].port, "ACL LOAD"), "OK");
    }
    // The absent server has no entry for this user, so only the tombstone can delete it there.
    fleet.wait("only one tombstone is left", DEADLINE, || shared(&fleet).deleted_users == ["early"]);
    fleet.wait("the file shrinks", DEADLINE, || stored_file(&fleet, 0).metadata().unwrap().len() < 1000);

    fleet.data[2].start();
    fleet.wait("the server catches up", DEADLINE, || query(absent, &["ACL USERS"]) == "default ");
    fleet.wait("its file needs both", DEADLINE, || shared(&fleet).deleted_users == ["early", "saved"]);
    restart(&mut fleet, 2);
    assert_eq!(query(absent, &["ACL USERS"]), "default ");
}

#[test]
fn ten_thousand_users_are_shared_and_outlast_the_sentinels() {
    let builder = Fleet::builder().nodes(2).sentinels(1);
    let mut fleet = start(&builder, "");
    let [master, replica] = ports(&fleet);
    write_users(&fleet, 0, &lines("user-", 10_001));
    assert!(ask(master, "ACL LOAD").contains("No more than 10000 users"));
    write_users(&fleet, 0, &lines("user-", 10_000));
    assert_eq!(commit(&fleet, master, "ACL LOAD"), "OK");
    fleet.wait("the replica has the users", DEADLINE, || accepts(replica, "user-9999 secret"));
    assert!(ask(master, "ACL SETUSER another").contains("No more than 10000 users"));

    // The first write after the load may replace the file.
    let sizes = [0, 1, 2].map(|number| {
        assert_eq!(commit(&fleet, master, &format!("ACL SETUSER user-{number} off")), "OK");
        await_stored(&fleet, 0, &[]);
        stored_file(&fleet, 0).metadata().unwrap().len()
    });
    assert!(sizes.windows(2).any(|pair| pair[0].abs_diff(pair[1]) < 1000), "{sizes:?}");

    fleet.sentinels.iter_mut().for_each(Daemon::kill);
    fs::remove_dir_all(fleet.dir.path().join("sentinel-1")).unwrap();
    fleet.sentinels.iter_mut().for_each(Daemon::start);
    fleet.await_ready(1);
    fleet.wait("new sentinels adopt the users", DEADLINE, || shared(&fleet).users.len() == 10_000);
    assert_eq!(commit(&fleet, replica, "ACL DELUSER user-5"), "1");
    assert!(!accepts(master, "user-5 secret") && !accepts(master, "user-2 secret"));
    assert!(accepts(master, "user-6 secret"));

    write_users(&fleet, 1, &lines("own-", 2));
    fleet.data[1].signal(Signal::HUP);
    fleet.wait("the file is reloaded", DEADLINE, || accepts(replica, "own-1 secret"));
    ok(replica, "ACL SAVE");
    restart(&mut fleet, 1);
    fleet.wait("it starts with more than 10,000 users", DEADLINE, || accepts(replica, "own-1 secret"));
    assert!(accepts(replica, "user-9999 secret"));
}

#[test]
fn file_may_have_more_users_than_commands_can_create() {
    let fleet = start(&Fleet::builder().nodes(1).sentinels(1), &lines("user-", 10_005));
    let [master] = ports(&fleet);
    assert!(accepts(master, "user-10004 secret"));
    write_users(&fleet, 0, &lines("user-", 10_006));
    assert_eq!(commit(&fleet, master, "ACL LOAD"), "OK");
    assert!(accepts(master, "user-10005 secret"));
}

#[test]
fn a_full_state_refuses_new_users_and_accepts_revocations() {
    let fleet = start(&Fleet::builder().nodes(1).sentinels(1), "user filed on nopass ~* +@all\n");
    let [master] = ports(&fleet);
    let patterns =
        |count| String::from_iter((0..count).map(|number| format!(" ~{number}{}", "k".repeat(999))));
    let large = |number| format!("user large-{number} on >secret{}\n", patterns(200));
    write_users(&fleet, 0, &String::from_iter((0..22).map(large)));
    assert!(commit(&fleet, master, "ACL LOAD").contains("would exceed 4 MiB"));
    assert_eq!(ask(master, "ACL USERS"), "default filed ", "no part of the file has taken effect");

    let mut names = 0..;
    for count in [200, 20, 1, 0] {
        let mut add = || {
            commit(
                &fleet,
                master,
                &format!("ACL SETUSER u{} on >a{}", names.next().unwrap(), patterns(count)),
            )
        };
        let refusal = std::iter::repeat_with(&mut add).find(|reply| reply != "OK").unwrap();
        assert!(refusal.contains("would exceed 4 MiB"), "{refusal}");
    }
    for change in ["u0 off", "u1 resetpass >b", "filed >secret", "filed -flushall", "filed off"] {
        assert_eq!(commit(&fleet, master, &format!("ACL SETUSER {change}")), "OK", "{change}");
    }
    // The count is 0 if an attempt that ended with TRYAGAIN has taken effect.
    let deleted = commit(&fleet, master, "ACL DELUSER filed unknown");
    assert!(["0", "1"].contains(&deleted.as_str()), "{deleted}");
    assert!(!ask(master, "ACL USERS").contains("filed"));
    // A server that is still applying the large state may validate the setting too late.
    let set = format!("SENTINEL SHARED SET {GROUP} maxmemory 1gb");
    assert_eq!(commit(&fleet, fleet.sentinels[0].port, &set), "OK");
}

#[test]
fn a_server_gets_the_login_of_the_sentinels_from_its_peers() {
    let secrets = tempfile::tempdir().unwrap();
    let builder =
        Fleet::builder().nodes(2).sentinels(1).directive("user", "team on >secret ~team:* +@all -acl");
    let mut fleet = builder.start();
    let [master, replica] = ports(&fleet);
    let use_password = |fleet: &mut Fleet, password: &str| {
        assert_eq!(commit(fleet, master, &format!("ACL SETUSER watch on >{password} ~* &* +@all")), "OK");
        let (secret, config) = (secrets.path().join(password), fleet.dir.path().join("sentinel-1.yaml"));
        fs::write(&secret, format!("{password}\n")).unwrap();
        let text = fs::read_to_string(&config).unwrap();
        let own = text.split("    auth-user").next().unwrap();
        fs::write(&config, format!("{own}    auth-user: watch\n    auth-pass-file: {}\n", secret.display()))
            .unwrap();
        fleet.sentinels[0].kill();
        fleet.sentinels[0].start();
    };
    use_password(&mut fleet, "first");
    fleet.await_ready(1);
    assert!(query(master, &["AUTH team secret", "REPLCONF vedette-shared 0"]).starts_with("NOPERM"));

    let new = free_port();
    fleet.add_server(&builder, new, Some(master));
    fleet.wait("the new server has the user", DEADLINE, || accepts(new, "watch first"));
    fleet.await_ready(2);

    await_stored(&fleet, 1, &[]);
    fleet.data[1].kill();
    use_password(&mut fleet, "second");
    fleet.data[1].start();
    fleet.wait("the returning server has the password", DEADLINE, || accepts(replica, "watch second"));
    fleet.await_ready(2);
}
