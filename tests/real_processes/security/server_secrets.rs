//! Password files of the bundled server are reloaded at runtime, on a master and on its replica.

use super::tls_server::hangup;
use crate::support::fleet::Daemon;
use crate::support::{eventually, free_port, free_ports, redis_cli, vedette};
use rustix::fs::{CWD, FileType, Mode, OFlags, mknodat, open};
use std::fs;
use std::io::Write;
use std::path::Path;

fn server(dir: &Path, name: &str, port: u16, more: &[&str]) -> Daemon {
    let home = dir.join(name);
    fs::create_dir_all(&home).unwrap();
    let mut args: Vec<String> = ["server", "--bind", "127.0.0.1", "--save", ""].map(str::to_owned).to_vec();
    args.extend(["--port".to_owned(), port.to_string(), "--dir".to_owned(), home.display().to_string()]);
    args.extend(more.iter().map(|&word| word.to_owned()));
    Daemon::new(name.into(), port, vedette(), args, dir.join(format!("{name}.log"))).started()
}

fn login(port: u16, password: &str, command: &[&str]) -> String {
    let flags = ["--no-auth-warning", "-a", password].map(str::to_owned);
    redis_cli(port, &flags, command)
}

#[test]
fn passwords_in_files_are_renewed_without_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let pass = dir.path().join("pass");
    let pass_text = pass.display().to_string();
    fs::write(&pass, "first\n").unwrap();
    let ports = free_ports(2);
    let (master_port, replica_port) = (ports[0], ports[1]);
    let master = server(dir.path(), "master", master_port, &["--requirepass-file", &pass_text]);
    let port_text = master_port.to_string();
    let replica = server(
        dir.path(),
        "replica",
        replica_port,
        &["--masterauth-file", &pass_text, "--replicaof", "127.0.0.1", &port_text],
    );
    let in_sync = || redis_cli(replica_port, &[], &["INFO", "replication"]).contains("master_link_status:up");
    let logs = || format!("{}\n{}", master.log(), replica.log());
    eventually(&format!("the replica logs in\n{}", logs()), in_sync);
    assert!(redis_cli(master_port, &[], &["GET", "k"]).contains("NOAUTH"));

    // An invalid file is reported and changes nothing.
    fs::write(&pass, "\n").unwrap();
    hangup(&master);
    eventually("the empty file is reported", || master.log().contains("is empty"));
    assert_eq!(login(master_port, "first", &["PING"]), "PONG");

    fs::write(&pass, "second\n").unwrap();
    hangup(&master);
    hangup(&replica);
    eventually("both have read it again", || {
        [&master, &replica].iter().all(|process| process.log().contains("new secrets loaded"))
    });
    eventually("the new password is in effect", || login(master_port, "second", &["PING"]) == "PONG");
    assert!(login(master_port, "first", &["PING"]).contains("WRONGPASS"));
    // An established link stays authenticated; the next one uses the file's new password.
    assert_eq!(login(master_port, "second", &["SET", "k", "v"]), "OK");
    login(master_port, "second", &["CLIENT", "KILL", "TYPE", "replica"]);
    eventually("the replica is back", in_sync);
    eventually("and has the key", || redis_cli(replica_port, &[], &["GET", "k"]) == "v");
    assert!(!logs().contains("second") && !logs().contains("first\n"), "no password in a log: {}", logs());
}

#[test]
fn aclfile_is_reloaded_on_sighup() {
    let dir = tempfile::tempdir().unwrap();
    let users = dir.path().join("users.acl");
    fs::write(&users, "user default on nopass ~* &* +@all\n").unwrap();
    let port = free_port();
    let process = server(dir.path(), "data", port, &["--aclfile", &users.display().to_string()]);
    eventually("it answers", || redis_cli(port, &[], &["PING"]) == "PONG");
    fs::write(&users, "user default on nopass ~* &* +@all\nuser bob on >secret ~* +ping\n").unwrap();
    hangup(&process);
    eventually("bob can authenticate", || {
        redis_cli(
            port,
            &["--no-auth-warning", "--user", "bob", "--pass", "secret"].map(str::to_owned),
            &["PING"],
        ) == "PONG"
    });
    fs::write(&users, "nonsense\n").unwrap();
    hangup(&process);
    eventually("the invalid file is reported", || process.log().contains("keeping the previous users"));
    assert!(redis_cli(port, &[], &["ACL", "USERS"]).contains("bob"));
}

/// An unrelated CONFIG SET or password file change must not reset the default user and open the server.
#[test]
fn only_a_new_requirepass_changes_the_default_user() {
    let dir = tempfile::tempdir().unwrap();
    let (users, pass) = (dir.path().join("users.acl"), dir.path().join("pass"));
    fs::write(&users, "user default on >secret ~* &* +@all\n").unwrap();
    fs::write(&pass, "first\n").unwrap();
    let (users, pass_text) = (users.display().to_string(), pass.display().to_string());
    let port = free_port();
    let process = server(dir.path(), "file", port, &["--aclfile", &users, "--masterauth-file", &pass_text]);
    let is_closed = || redis_cli(port, &[], &["PING"]).contains("NOAUTH");
    eventually("it answers", is_closed);
    for change in [["timeout", "100"], ["requirepass", ""]] {
        assert_eq!(login(port, "secret", &["CONFIG", "SET", change[0], change[1]]), "OK");
        assert!(is_closed(), "{change:?}");
    }
    fs::write(&pass, "second\n").unwrap();
    hangup(&process);
    eventually("the file is read again", || process.log().contains("new secrets loaded"));
    // The change is logged before it is applied, so poll.
    eventually("the new one is in force", || {
        login(port, "secret", &["CONFIG", "GET", "masterauth"]).contains("second")
    });
    assert!(is_closed());

    let port = free_port();
    let _process = server(dir.path(), "flag", port, &["--requirepass", "old"]);
    eventually("it answers", || login(port, "old", &["PING"]) == "PONG");
    assert_eq!(login(port, "old", &["ACL", "SETUSER", "default", "resetpass", ">new"]), "OK");
    assert_eq!(login(port, "new", &["CONFIG", "SET", "timeout", "100"]), "OK");
    assert_eq!(login(port, "new", &["PING"]), "PONG");
    assert!(login(port, "old", &["PING"]).contains("WRONGPASS"));
    assert_eq!(login(port, "new", &["CONFIG", "SET", "requirepass", "newest"]), "OK");
    assert_eq!(login(port, "newest", &["PING"]), "PONG");
}

#[test]
fn password_flags_are_hidden_from_process_list() {
    let secrets =
        ["--requirepass", "canary-1", "--masterauth", "canary-2", "--user", "bob on >canary-3 +@all"];
    let line = |more: &[&str]| {
        let server = crate::support::Process::vedette(&[&secrets[..], more].concat());
        let line = fs::read(format!("/proc/{}/cmdline", server.pid())).unwrap();
        (String::from_utf8(line).unwrap().replace('\0', " "), server.port)
    };
    let (hidden, port) = line(&["--timeout", "77"]);
    assert!(!hidden.contains("canary"), "{hidden}");
    assert!(hidden.contains(&format!("--port {port} ")) && hidden.ends_with("--timeout 77 "), "{hidden}");
    let (typed, _) = line(&["--set-proc-title", "no"]);
    assert!(typed.contains("canary-1") && typed.contains("canary-3"), "{typed}");
}

/// Runs `action` while the server, which has read the password file `pass`, waits for a pipe.
fn start_with_pause(dir: &Path, action: impl FnOnce(&Daemon)) -> Daemon {
    let [pass, pipe] = ["pass", "pipe"].map(|name| dir.join(name).display().to_string());
    fs::write(&pass, "first\n").unwrap();
    mknodat(CWD, &pipe, FileType::Fifo, Mode::RWXU, 0).unwrap();
    let process =
        server(dir, "data", free_port(), &["--requirepass-file", &pass, "--masterauth-file", &pipe]);
    let mut writer = None;
    eventually("the server has opened the pipe", || {
        writer = open(&pipe, OFlags::WRONLY | OFlags::NONBLOCK | OFlags::CLOEXEC, Mode::empty()).ok();
        writer.is_some()
    });
    // A reload must not wait for it again.
    fs::remove_file(&pipe).unwrap();
    action(&process);
    fs::File::from(writer.unwrap()).write_all(b"other\n").unwrap();
    process
}

#[test]
fn sighup_during_the_start_causes_a_reload() {
    let dir = tempfile::tempdir().unwrap();
    let process = start_with_pause(dir.path(), hangup);
    process.await_log("reloading certificates and secrets");
}

#[test]
fn password_that_changes_during_the_start_is_loaded() {
    let dir = tempfile::tempdir().unwrap();
    let process = start_with_pause(dir.path(), |_| fs::write(dir.path().join("pass"), "second\n").unwrap());
    process.await_log("new secrets loaded: requirepass-file");
    eventually("the new password is in effect", || login(process.port, "second", &["PING"]) == "PONG");
}

#[test]
fn link_to_an_older_password_file_during_the_start_is_followed() {
    let dir = tempfile::tempdir().unwrap();
    let [older, pass] = ["older", "pass"].map(|name| dir.path().join(name));
    fs::write(&older, "second\n").unwrap();
    // File times advance only with the kernel's tick.
    std::thread::sleep(std::time::Duration::from_millis(20));
    let process = start_with_pause(dir.path(), |_| {
        fs::remove_file(&pass).unwrap();
        std::os::unix::fs::symlink(&older, &pass).unwrap();
    });
    process.await_log("new secrets loaded: requirepass-file");
}
