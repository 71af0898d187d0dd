//! Unix socket support: redis-cli works as with redis-server, and the server creates and removes the socket
//! file.

use crate::support::{Process, eventually, external};
use std::os::unix::fs::{FileTypeExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::process::Command;

fn cli(socket: &Path, args: &[&str]) -> String {
    let output = external("redis-cli").arg("-s").arg(socket).args(args).output().unwrap();
    String::from_utf8_lossy(&output.stdout).trim().to_owned()
}

fn start(kind: fn(&[&str]) -> Process, dir: &Path, more: &[&str]) -> (Process, PathBuf) {
    let socket = dir.join("data.sock");
    let path = socket.display().to_string();
    let mut directives = vec!["--unixsocket", &path, "--unixsocketperm", "750"];
    directives.extend(more);
    (kind(&directives), socket)
}

/// The CLIENT fields that both servers report.
fn client_fields(line: &str, socket: &Path) -> String {
    let line = line.replace(&*socket.to_string_lossy(), "SOCKET");
    let kept = |word: &&str| ["addr=", "laddr=", "flags=", "user="].iter().any(|name| word.starts_with(name));
    line.split(' ').filter(kept).collect::<Vec<_>>().join(" ")
}

#[test]
fn unix_socket_clients_are_listed_as_in_redis() {
    let (here, there) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let ours = start(Process::vedette, here.path(), &[]);
    let theirs = start(Process::redis, there.path(), &[]);
    let output = |(process, socket): &(Process, PathBuf)| {
        let file = std::fs::symlink_metadata(socket).unwrap();
        let mut output =
            vec![format!("{} {:o}", file.file_type().is_socket(), file.permissions().mode() & 0o777)];
        output.push(client_fields(&cli(socket, &["CLIENT", "INFO"]), socket));
        // A client stays listed until the server has noticed that it disconnected.
        let mut list = String::new();
        eventually("earlier clients are removed", || {
            list = cli(socket, &["CLIENT", "LIST"]);
            list.lines().count() == 1
        });
        output.push(client_fields(&list, socket));
        let mut observer = process.connect();
        let mut await_disconnect = || {
            eventually("only the observer is connected", || {
                observer.line("CLIENT LIST").as_str().unwrap().lines().count() == 1
            });
        };
        let path = format!("{}:0", socket.display());
        await_disconnect();
        output.push(cli(socket, &["CLIENT", "KILL", "ADDR", &path]));
        await_disconnect();
        output.push(cli(socket, &["CLIENT", "KILL", "ADDR", &path, "SKIPME", "no"]));
        output.push(cli(socket, &["CONFIG", "GET", "unixsocketperm"]));
        output.push(cli(socket, &["CONFIG", "SET", "unixsocket", "/elsewhere"]));
        output.push(cli(socket, &["CONFIG", "SET", "slowlog-log-slower-than", "0"]));
        output.push(cli(socket, &["SLOWLOG", "GET", "1"]).contains(&path).to_string());
        // A large reply, and one that comes late.
        cli(socket, &["SETRANGE", "long", "3000000", "x"]);
        output.push(cli(socket, &["GETRANGE", "long", "2999998", "-1"]).len().to_string());
        output.push(cli(socket, &["GET", "long"]).len().to_string());
        output.push(cli(socket, &["BLPOP", "list", "0.05"]));
        output.push(cli(socket, &["DEBUG", "JMAP"]).chars().take(3).collect());
        output
    };
    assert_eq!(output(&ours), output(&theirs));

    // The client address shown by MONITOR.
    let mut watcher = ours.0.connect();
    watcher.line("MONITOR");
    cli(&ours.1, &["GET", "seen"]);
    let path = ours.1.display().to_string();
    eventually("MONITOR shows it", || {
        let line = watcher.next().expect("a line");
        line.as_str().is_some_and(|line| line.contains(&format!("[0 unix:{path}] \"GET\" \"seen\"")))
    });
}

#[test]
fn socket_file_is_removed_on_exit_and_stale_one_replaced() {
    let dir = tempfile::tempdir().unwrap();
    let (mut server, socket) = start(Process::vedette, dir.path(), &["--requirepass", "secret"]);
    assert!(cli(&socket, &["PING"]).starts_with("NOAUTH"), "a password counts here too");
    assert_eq!(cli(&socket, &["--no-auth-warning", "-a", "secret", "PING"]), "PONG");
    server.kill();
    assert!(socket.exists(), "SIGKILL leaves it");
    server.restart();
    assert_eq!(cli(&socket, &["--no-auth-warning", "-a", "secret", "PING"]), "PONG");
    assert_eq!(server.terminate(), Some(0));
    assert!(!socket.exists());

    // With port 0 there is no TCP listener.
    let home = dir.path().display().to_string();
    let path = socket.display().to_string();
    let mut alone = Command::new(env!("CARGO_BIN_EXE_vedette"))
        .args(["server", "--port", "0", "--unixsocket", &path, "--save", "", "--dir", &home])
        .spawn()
        .unwrap();
    eventually("it answers", || cli(&socket, &["PING"]) == "PONG");
    assert!(cli(&socket, &["INFO", "server"]).contains("tcp_port:0"));
    let second = Command::new(env!("CARGO_BIN_EXE_vedette"))
        .args(["server", "--port", "0", "--unixsocket", &path, "--dir", &home])
        .output()
        .unwrap();
    let output = String::from_utf8_lossy(&second.stderr).into_owned();
    assert!(!second.status.success() && output.contains("another process listens there"), "{output}");
    cli(&socket, &["SHUTDOWN", "NOSAVE"]);
    assert!(alone.wait().unwrap().success());
    assert!(!socket.exists());
}
