//! Which users of a sentinel's own port outlast its restart.

use super::shared_users::{accepts, query};
use crate::support::fleet::Daemon;
use crate::support::{free_port, vedette};
use std::fs;
use std::path::Path;
use std::process::Command;

/// A sentinel that runs from a sentinel.conf with these lines.
fn sentinel(dir: &Path, lines: &str) -> Daemon {
    let (port, file) = (free_port(), dir.join("sentinel.conf"));
    fs::write(&file, format!("port {port}\nbind 127.0.0.1\ndir {}\n{lines}\n", dir.display())).unwrap();
    let args = ["sentinel", file.to_str().unwrap(), "--id", "1", "--peers", &format!("1=127.0.0.1:{port}")];
    Daemon::new("sentinel".to_owned(), port, vedette(), args.map(str::to_owned).into(), dir.join("log"))
        .started()
}

#[test]
fn flushconfig_fails_while_a_restart_would_undo_a_change() {
    let dir = tempfile::tempdir().unwrap();
    let sentinel = sentinel(dir.path(), "user app on >secret +ping");
    for (change, refusal) in [
        ("PING", None),
        ("ACL SETUSER admin on >secret +@all", Some("user 'admin'")),
        ("ACL DELUSER admin", None),
        ("ACL SETUSER app off", Some("user 'app'")),
        ("ACL SETUSER app on", None),
        ("SENTINEL CONFIG SET loglevel warning", Some("loglevel notice")),
        ("SENTINEL CONFIG SET loglevel notice", None),
    ] {
        let reply = query(sentinel.port, &[change, "SENTINEL FLUSHCONFIG"]);
        assert!(refusal.map_or(reply == "OK", |text| reply.contains(text)), "{change}: {reply}");
    }
}

#[test]
fn flushconfig_saves_the_users_to_an_aclfile() {
    let dir = tempfile::tempdir().unwrap();
    let aclfile = dir.path().join("users.acl");
    fs::write(&aclfile, "").unwrap();
    let mut sentinel = sentinel(dir.path(), &format!("requirepass old\naclfile {}", aclfile.display()));
    let port = sentinel.port;
    assert_eq!(query(port, &["AUTH old", "SENTINEL FLUSHCONFIG"]), "OK");
    assert_eq!(fs::read_to_string(&aclfile).unwrap(), "", "nothing was unsaved");
    assert_eq!(
        query(port, &["AUTH old", "ACL SETUSER admin on >secret +@all", "SENTINEL FLUSHCONFIG"]),
        "OK"
    );
    sentinel.kill();
    sentinel.start();
    assert!(accepts(port, "admin secret"));

    for save in ["SENTINEL FLUSHCONFIG", "ACL SAVE"] {
        let reply = query(port, &["AUTH admin secret", "ACL SETUSER default resetpass >new", save]);
        assert!(reply.contains("the next start would refuse it"), "{save}: {reply}");
    }
    assert_eq!(query(port, &["AUTH admin secret", "ACL SETUSER default off", "SENTINEL FLUSHCONFIG"]), "OK");
    sentinel.kill();
    sentinel.start();
    assert!(!accepts(port, "old") && !accepts(port, "new"));
}

#[test]
fn requirepass_of_a_sentinel_conf_applies_if_no_other_password_does() {
    for (rules, admitted) in [("on >new", "new"), ("on nopass", "new"), ("off >old", "")] {
        let dir = tempfile::tempdir().unwrap();
        let sentinel = sentinel(dir.path(), &format!("requirepass new\nuser default {rules} &* +@all"));
        let logins = ["old", "new", "other"].into_iter().filter(|password| accepts(sentinel.port, password));
        assert_eq!(Vec::from_iter(logins).join(" "), admitted, "{rules}");
    }
}

#[test]
fn a_sentinel_conf_with_two_sets_of_passwords_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("users.acl"), "user default on >new +@all\n").unwrap();
    for line in ["user default on >new", "user default on >old >new", "user default on", "aclfile users.acl"]
    {
        // The directory cannot be created, so that a sentinel that accepts the passwords ends too.
        let text = format!("bind 127.0.0.1\ndir /dev/null\nrequirepass old\n{line}\n");
        fs::write(dir.path().join("sentinel.conf"), text).unwrap();
        for command in ["check sentinel.conf", "sentinel sentinel.conf --id 1 --peers 1=127.0.0.1:26379"] {
            let output = Command::new(vedette()).args(command.split(' ')).current_dir(&dir).output().unwrap();
            let error = String::from_utf8_lossy(&output.stderr);
            assert!(error.contains("delete the `requirepass` line"), "{line}: {command}: {error}");
        }
    }
}

#[test]
fn an_aclfile_with_other_passwords_than_requirepass_is_not_loaded() {
    let dir = tempfile::tempdir().unwrap();
    let aclfile = dir.path().join("users.acl");
    fs::write(&aclfile, "").unwrap();
    let sentinel = sentinel(dir.path(), &format!("requirepass old\naclfile {}", aclfile.display()));
    assert!(accepts(sentinel.port, "old"));
    fs::write(&aclfile, "user default on >new +@all\n").unwrap();
    let reply = query(sentinel.port, &["AUTH old", "ACL LOAD"]);
    assert!(reply.contains("delete the `requirepass` line"), "{reply}");
    sentinel.await_log("keeping the previous users");
}

/// Unlike a sentinel, a server rewrites its own file, so it follows Redis.
#[test]
fn a_data_server_ignores_a_requirepass_that_its_users_have_replaced() {
    let dir = tempfile::tempdir().unwrap();
    let aclfile = dir.path().join("users.acl");
    fs::write(&aclfile, "user default on >new +@all\n").unwrap();
    for line in ["user default on >new +@all".to_owned(), format!("aclfile {}", aclfile.display())] {
        for text in [format!("requirepass old\n{line}\n"), format!("{line}\nrequirepass old\n")] {
            let server = super::rotation::server(dir.path(), "data", free_port(), &text);
            assert!(accepts(server.port, "new") && !accepts(server.port, "old"), "{text}");
        }
    }
}
