//! Logins that worked on release 0.2.0: limited users of the fleet itself, and a line for `default` beside
//! `requirepass-file`.

use super::shared_users::{accepts, ask, ok, ports, query};
use crate::support::fleet::{Builder, Fleet, GROUP, info_field};
use crate::support::{DEADLINE, Process, vedette};
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, SystemTime};
use tempfile::NamedTempFile;

const LIMITED: &str = "on >secret ~* &* +@all -acl";

fn server_file(fleet: &Fleet, index: usize, extension: &str) -> PathBuf {
    let server = &fleet.data[index];
    fleet.dir.path().join(&server.name).join(format!("vedette-{}.{extension}", server.port))
}

fn await_record(fleet: &Fleet, index: usize, text: &str) {
    fleet.wait("the logins are stored", DEADLINE, || {
        fs::read_to_string(server_file(fleet, index, "logins")).is_ok_and(|record| record.contains(text))
    });
}

/// Leaves the directory as an earlier release does after a crash.
fn kill_as_earlier_release(fleet: &mut Fleet, index: usize) {
    await_record(fleet, index, "version");
    fleet.data[index].kill();
    fs::remove_file(server_file(fleet, index, "logins")).unwrap();
}

/// The sentinels log in as `watch`, which has the same rules as the application's user `app`.
fn limited_sentinels(builder: Builder) -> (Fleet, NamedTempFile) {
    let secret = NamedTempFile::new().unwrap();
    fs::write(secret.path(), "secret\n").unwrap();
    let login = format!("    auth-user: watch\n    auth-pass-file: {}\n", secret.path().display());
    let builder =
        builder.directive("user", &format!("watch {LIMITED}")).directive("user", &format!("app {LIMITED}"));
    (builder.sentinels(1).extra(login).start(), secret)
}

fn share(fleet: &Fleet, port: u16, user: &str) {
    let line = format!("ACL SETUSER {user} on >secret");
    fleet.wait("the change is committed", DEADLINE, || query(port, &[&line]) == "OK");
    for server in &fleet.data {
        fleet.wait("each server has the user", DEADLINE, || accepts(server.port, &format!("{user} secret")));
    }
}

/// Whether the user may read the shared users after it has introduced itself as a sentinel does.
fn passes_as_sentinel(port: u16, user: &str) -> bool {
    let (login, fleet) = (format!("AUTH {user} secret"), format!("VEDETTE FLEET {GROUP} any 0"));
    let lines =
        [&login, "CLIENT SETNAME sentinel-00000001-cmd", &fleet, &format!("VEDETTE GETSHARED {GROUP}")];
    !query(port, &lines).starts_with("NOPERM")
}

#[test]
fn limited_sentinel_user_shares_users_after_an_upgrade_and_an_application_cannot() {
    let (mut fleet, _secret) = limited_sentinels(Fleet::builder().nodes(2));
    let [master, replica] = ports(&fleet);
    // These servers did not wait for sentinels, so any client could have been the first.
    let refusal = ask(master, "ACL SETUSER early on");
    assert!(refusal.contains("'watch'") && refusal.contains("+vedette"), "{refusal}");

    for index in 0..2 {
        kill_as_earlier_release(&mut fleet, index);
        fleet.data[index].start();
        await_record(&fleet, index, "watch");
        fleet.wait("the server is back in its group", DEADLINE, || {
            let follows = info_field(fleet.data[index].port, "master_link_status").as_deref() == Some("up");
            let group = fleet.group_status();
            (follows || group.master.address.port == fleet.data[index].port)
                && group.situation == "ok"
                && group.failover.is_none()
        });
    }
    share(&fleet, master, "shop");
    assert!(!passes_as_sentinel(master, "app") && !passes_as_sentinel(replica, "app"));
    assert!(ask(master, "ACL SETUSER watch -vedette|setshared").contains("lock out the sentinels"));

    fleet.sentinels[0].kill();
    fleet.data[1].kill();
    fleet.data[1].start();
    assert!(!passes_as_sentinel(replica, "app"), "a restart lets nobody else be the first");
    assert!(passes_as_sentinel(replica, "watch"));
}

#[test]
fn new_server_exempts_the_sentinel_user_until_its_rules_are_enough() {
    let (fleet, _secret) =
        limited_sentinels(Fleet::builder().nodes(1).directive("require-supervision", "yes"));
    let [master] = ports(&fleet);
    share(&fleet, master, "shop");
    await_record(&fleet, 0, "watch");
    ok(master, "ACL SETUSER watch +vedette");
    await_record(&fleet, 0, r#""sentinel_user":null"#);
    assert!(!passes_as_sentinel(master, "app"));
}

#[test]
fn application_cannot_pose_as_the_first_sentinel() {
    let user = format!("app {LIMITED}");
    assert!(!passes_as_sentinel(Process::vedette(&["--user", &user]).port, "app"));

    let builder = Fleet::builder().nodes(1).sentinels(1).directive("require-supervision", "yes");
    let fleet = builder.directive("user", &user).start();
    assert!(!passes_as_sentinel(fleet.data[0].port, "app"));
}

#[test]
fn masteruser_of_a_cluster_needs_no_keys_or_channels() {
    let server = Process::vedette(&["--cluster-enabled", "yes", "--masteruser", "copy"]);
    for request in ["REPLCONF vedette-bus id", "REPLCONF vedette-import id 1 0 0"] {
        for (user, rules, is_allowed) in
            [("copy", "+@all -acl", true), ("copy", "+@all -acl -psync", false), ("app", "+@all -acl", false)]
        {
            ok(server.port, &format!("ACL SETUSER {user} reset on {rules}"));
            let reply = ask(server.port, &format!("ACL DRYRUN {user} {request}"));
            assert_eq!(reply == "OK", is_allowed, "{user} {rules}: {reply}");
        }
    }
}

fn write_at(path: &Path, text: &str, age_s: u64) {
    fs::write(path, text).unwrap();
    let file = File::options().write(true).open(path).unwrap();
    file.set_modified(SystemTime::now() - Duration::from_secs(age_s)).unwrap();
}

/// A server that release 0.2.0 has shut down, with `filed` in its password file and `lined` in the line of `default`.
fn server_with_two_passwords(line_age_s: u64, login: &[&str]) -> Fleet {
    let mut fleet = Fleet::builder().nodes(1).sentinels(1).start();
    fleet.sentinels[0].kill();
    kill_as_earlier_release(&mut fleet, 0);
    let position = format!("vedette-position 1\n0 rdb {} 0\n", "a".repeat(40));
    fs::write(server_file(&fleet, 0, "position"), position).unwrap();
    let [password, users] = ["password", "users.acl"].map(|name| fleet.dir.path().join(name));
    write_at(&password, "filed\n", 100);
    write_at(&users, "user default on >lined ~* &* +@all\n", line_age_s);
    let files = ["--requirepass-file", password.to_str().unwrap(), "--aclfile", users.to_str().unwrap()];
    fleet.data[0].add_arguments(&[&files, login].concat());
    fleet
}

fn passwords(fleet: &Fleet) -> Vec<&'static str> {
    ["filed", "lined", "rotated"].into_iter().filter(|it| accepts(fleet.data[0].port, it)).collect()
}

fn restart(fleet: &mut Fleet) {
    fleet.data[0].kill();
    fleet.data[0].start();
}

const OWN_LOGIN: [&str; 4] = ["--masteruser", "copy", "--masterauth", "secret"];

#[test]
fn line_of_default_keeps_its_password_after_an_upgrade_until_a_rotation() {
    let mut fleet = server_with_two_passwords(50, &OWN_LOGIN);
    let password = fleet.dir.path().join("password");
    fleet.data[0].start();
    assert_eq!(passwords(&fleet), ["lined"]);

    await_record(&fleet, 0, r#""unused_password":""#);
    write_at(&password, "filed\n", 0);
    restart(&mut fleet);
    assert_eq!(passwords(&fleet), ["lined"], "the same password in a newer file is no rotation");

    write_at(&password, "rotated\n", 100);
    fleet.wait("the rotation takes effect", DEADLINE, || passwords(&fleet) == ["rotated"]);
    await_record(&fleet, 0, r#""unused_password":null"#);
    restart(&mut fleet);
    assert_eq!(passwords(&fleet), ["rotated"]);
}

#[test]
fn upgrade_keeps_a_password_file_that_was_in_effect() {
    let rotated = server_with_two_passwords(200, &OWN_LOGIN);
    let used_by_replicas = server_with_two_passwords(50, &["--masterauth", "filed"]);
    let stopped_by_later_release = server_with_two_passwords(50, &OWN_LOGIN);
    fs::write(server_file(&stopped_by_later_release, 0, "saved"), "vedette-saved-by 1\n").unwrap();
    let crashed = server_with_two_passwords(50, &OWN_LOGIN);
    fs::remove_file(server_file(&crashed, 0, "position")).unwrap();
    let fleets = [rotated, used_by_replicas, stopped_by_later_release, crashed];
    for (case, mut fleet) in fleets.into_iter().enumerate() {
        fleet.data[0].start();
        assert_eq!(passwords(&fleet), ["filed"], "case {case}");
    }
}

#[test]
fn check_warns_if_the_line_of_default_lacks_the_password_of_the_file() {
    let dir = tempfile::tempdir().unwrap();
    let (password, file) = (dir.path().join("password"), dir.path().join("server.conf"));
    fs::write(&password, "filed\n").unwrap();
    for (rules, warns) in [(">lined", true), (">lined >filed", false)] {
        let text = format!("requirepass-file {}\nuser default on {rules} ~* +@all\n", password.display());
        fs::write(&file, text).unwrap();
        let output = Command::new(vedette()).arg("check").arg(&file).output().unwrap();
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        assert!(output.status.success(), "{text}");
        assert_eq!(text.contains("lacks this password"), warns, "{text}");
    }
}
