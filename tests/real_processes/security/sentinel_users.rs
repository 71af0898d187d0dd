//! Which users of a sentinel's own port outlast its restart.

use super::shared_users::{accepts, query};
use crate::support::fleet::Daemon;
use crate::support::{free_port, vedette};
use std::fs;
use std::path::Path;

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
        assert!(reply.contains("password from requirepass"), "{save}: {reply}");
    }
    assert_eq!(query(port, &["AUTH admin secret", "ACL SETUSER default off", "SENTINEL FLUSHCONFIG"]), "OK");
    sentinel.kill();
    sentinel.start();
    assert!(!accepts(port, "old") && !accepts(port, "new"));
}

#[test]
fn requirepass_of_a_sentinel_conf_replaces_the_passwords_of_the_default_user() {
    for (rules, admitted) in
        [("on >old", "new"), ("on >old >new", "new"), ("on nopass", "new"), ("off >old", "")]
    {
        let dir = tempfile::tempdir().unwrap();
        let sentinel = sentinel(dir.path(), &format!("requirepass new\nuser default {rules} &* +@all"));
        let logins = ["old", "new", "other"].into_iter().filter(|password| accepts(sentinel.port, password));
        assert_eq!(Vec::from_iter(logins).join(" "), admitted, "{rules}");
    }
}
