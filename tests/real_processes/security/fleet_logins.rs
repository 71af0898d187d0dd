//! The logins of the fleet itself, and a line for `default` beside `requirepass-file`.

use super::shared_users::{accepts, ask, await_stored, ok, ports, query};
use crate::support::fleet::{Builder, Fleet, GROUP};
use crate::support::{DEADLINE, Process, vedette};
use std::fs;
use std::path::PathBuf;
use std::process::Command;
use tempfile::NamedTempFile;

const LIMITED: &str = "on >secret ~* &* +@all -acl";
/// Exempts the user `watch`, and lets the line of `default` win over the password `filed`.
const EXEMPTIONS: &str = include_str!("../../released/logins-1/server.logins");

fn login_file(fleet: &Fleet) -> PathBuf {
    let server = &fleet.data[0];
    fleet.dir.path().join(&server.name).join(format!("vedette-{}.logins", server.port))
}

/// Restarts the first server, and returns what it has logged during the start.
fn restart(fleet: &mut Fleet) -> String {
    fleet.data[0].kill();
    let known = fleet.data[0].log().len();
    fleet.data[0].start();
    let log = || fleet.data[0].log().split_off(known);
    fleet.wait("the server is ready", DEADLINE, || log().contains("ready to accept connections"));
    log()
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
fn first_sentinel_has_only_the_rights_of_its_rules() {
    let (fleet, _secret) =
        limited_sentinels(Fleet::builder().nodes(1).directive("require-supervision", "yes"));
    let [master] = ports(&fleet);
    let refusal = ask(master, "ACL SETUSER early on");
    assert!(refusal.starts_with("TRYAGAIN") && refusal.contains("'watch'"), "{refusal}");
    assert!(!passes_as_sentinel(master, "watch"));
    assert!(!login_file(&fleet).exists());
}

#[test]
fn stored_exemption_of_the_sentinels_is_a_warning_until_their_rules_are_enough() {
    const WARNING: &str = "'watch' is no longer exempt";
    let (mut fleet, _secret) = limited_sentinels(Fleet::builder().nodes(1).directive("appendonly", "yes"));
    let [master] = ports(&fleet);
    fs::write(login_file(&fleet), EXEMPTIONS).unwrap();
    let log = restart(&mut fleet);
    assert!(log.contains(WARNING) && log.contains("+vedette"), "{log}");
    assert!(!passes_as_sentinel(master, "watch"));

    for line in ["CONFIG SET share-users no", "ACL SETUSER watch +vedette", "CONFIG SET share-users yes"] {
        fleet.wait(line, DEADLINE, || query(master, &[line]) == "OK");
    }
    share(&fleet, master, "shop");
    // Only a shared change survives the restart.
    ok(master, "ACL SETUSER watch +vedette");
    assert!(passes_as_sentinel(master, "watch") && !passes_as_sentinel(master, "app"));
    assert!(ask(master, "ACL SETUSER watch -vedette|setshared").contains("lock out the sentinels"));

    await_stored(&fleet, 0, &[]);
    let log = restart(&mut fleet);
    assert!(!log.contains(WARNING), "{log}");
    assert_eq!(fs::read_to_string(login_file(&fleet)).unwrap(), EXEMPTIONS, "a rollback needs the file");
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

#[test]
fn password_file_wins_over_the_line_of_default_despite_a_stored_exemption() {
    let mut fleet = Fleet::builder().nodes(1).sentinels(1).start();
    let [port] = ports(&fleet);
    fleet.sentinels[0].kill();
    fs::write(login_file(&fleet), EXEMPTIONS).unwrap();
    let [password, users] = ["password", "users.acl"].map(|name| fleet.dir.path().join(name));
    let files = ["--requirepass-file", password.to_str().unwrap(), "--aclfile", users.to_str().unwrap()];
    fleet.data[0].add_arguments(&files);
    for (in_file, in_line, accepted, warns) in [
        ("filed", ">lined", &["filed"][..], true),
        ("filed", ">lined >filed", &["filed", "lined"], false),
        ("lined", ">lined", &["lined"], false),
        ("rotated", ">lined", &["rotated"], false),
    ] {
        fs::write(&password, format!("{in_file}\n")).unwrap();
        fs::write(&users, format!("user default on {in_line} ~* &* +@all\n")).unwrap();
        let log = restart(&mut fleet);
        assert_eq!(log.contains("no longer wins over requirepass-file"), warns, "{in_file} {in_line}: {log}");
        let passwords = ["filed", "lined", "rotated"].into_iter().filter(|it| accepts(port, it));
        assert_eq!(Vec::from_iter(passwords), accepted, "{in_file} {in_line}");
    }
    assert_eq!(fs::read_to_string(login_file(&fleet)).unwrap(), EXEMPTIONS, "a rollback needs the file");
}

#[test]
fn damaged_login_file_does_not_stop_the_start() {
    let mut fleet = Fleet::builder().nodes(1).sentinels(1).start();
    fs::write(login_file(&fleet), &EXEMPTIONS[..20]).unwrap();
    let log = restart(&mut fleet);
    assert!(log.contains(".logins cannot be read: it is damaged"), "{log}");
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
