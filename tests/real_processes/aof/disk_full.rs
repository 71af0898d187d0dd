//! Tests a full disk, using a small tmpfs in a private mount namespace.

use super::info;
use crate::support::fleet::Daemon;
use crate::support::{DEADLINE, Wire, eventually, external, free_port};
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;
use vedette::base::resp::Reply;

/// A private tmpfs that is unmounted when the holder process exits.
pub(crate) struct Disk {
    holder: Child,
    dir: tempfile::TempDir,
}

impl Disk {
    pub(crate) fn new(size: &str) -> Disk {
        let dir = tempfile::tempdir().unwrap();
        let script =
            format!("mount -t tmpfs -o size={size} tmpfs \"$0\" && touch \"$0/mounted\" && exec sleep 600");
        let holder = external("unshare")
            .arg("--map-root-user")
            .args(["--mount", "--propagation", "private", "sh", "-c", &script])
            .arg(dir.path())
            .spawn()
            .unwrap();
        let mut disk = Disk { holder, dir };
        let start = Instant::now();
        while start.elapsed() < DEADLINE {
            if disk.path("mounted").exists() {
                return disk;
            }
            let ended = disk.holder.try_wait().expect("a child can be waited for");
            assert_eq!(
                ended, None,
                "this test mounts a tmpfs in a namespace of its own, which must be permitted"
            );
            std::thread::sleep(std::time::Duration::from_millis(10));
        }
        panic!("the tmpfs was never mounted");
    }

    /// The path of a file on the tmpfs, as seen from outside the namespace.
    pub(crate) fn path(&self, name: &str) -> PathBuf {
        let inside = self.dir.path().strip_prefix("/").unwrap();
        Path::new("/proc").join(self.holder.id().to_string()).join("root").join(inside).join(name)
    }

    /// Starts a server with an AOF on the tmpfs. `command` is the program and its subcommand.
    pub(crate) fn daemon(&self, command: &[&str], log: PathBuf) -> Daemon {
        let port = free_port();
        let (holder, port_text, dir) =
            (self.holder.id().to_string(), port.to_string(), self.dir.path().to_str().unwrap());
        let directives = ["--port", &port_text, "--bind", "127.0.0.1", "--appendonly", "yes", "--dir", dir];
        let args = [
            &["--user", "--preserve-credentials", "--mount", "--target", &holder],
            command,
            &directives,
            &["--repl-diskless-sync-delay", "0"],
        ]
        .concat();
        Daemon::new(
            "on-tmpfs".into(),
            port,
            "nsenter".into(),
            args.into_iter().map(String::from).collect(),
            log,
        )
        .started()
    }

    fn server(&self, fsync: &str) -> (Child, u16) {
        for _ in 0..5 {
            let port = free_port();
            let mut child = external("nsenter")
                .args([
                    "--user",
                    "--preserve-credentials",
                    "--mount",
                    "--target",
                    &self.holder.id().to_string(),
                    env!("CARGO_BIN_EXE_vedette"),
                ])
                .args(["server", "--port", &port.to_string(), "--bind", "127.0.0.1", "--save", ""])
                .args(["--appendonly", "yes", "--appendfsync", fsync, "--dir"])
                .arg(self.dir.path())
                .stdout(Stdio::null())
                .stderr(Stdio::null())
                .spawn()
                .unwrap();
            let start = Instant::now();
            while start.elapsed() < DEADLINE && child.try_wait().is_ok_and(|status| status.is_none()) {
                let answer = Wire::try_connect(port).and_then(|mut wire| wire.try_ask(&["PING"]));
                if answer
                    .is_some_and(|reply| !reply.error().is_some_and(|error| error.starts_with("LOADING")))
                {
                    return (child, port);
                }
                std::thread::sleep(std::time::Duration::from_millis(10));
            }
            let _ = child.kill();
            let _ = child.wait();
        }
        panic!("the server did not start on the small disk");
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        let _ = self.holder.kill();
        let _ = self.holder.wait();
    }
}

#[test]
fn full_disk_refuses_writes_and_recovers_with_fsync_always() {
    check_full_disk("always");
}

#[test]
fn full_disk_refuses_writes_and_recovers_with_fsync_everysec() {
    check_full_disk("everysec");
}

fn check_full_disk(fsync: &str) {
    let disk = Disk::new("16m");
    let (mut child, port) = disk.server(fsync);
    std::fs::write(disk.path("ballast"), vec![0; 15 << 20]).unwrap();
    let pause = Arc::new(AtomicBool::new(false));
    let paused = pause.clone();
    // One connection waits for an acknowledgement that does not come while the disk is full.
    let filler = std::thread::spawn(move || {
        let mut wire = Wire::connect(port);
        let value = "x".repeat(10_000);
        let mut acknowledged = 0;
        loop {
            while paused.load(Ordering::SeqCst) {
                std::thread::sleep(std::time::Duration::from_millis(5));
            }
            match wire.try_ask(&["SET", &format!("key:{acknowledged}"), &value]) {
                Some(reply) if reply.is_ok() => acknowledged += 1,
                // Retry a refused write until the crash closes the connection.
                Some(_) => std::thread::sleep(std::time::Duration::from_millis(5)),
                None => return acknowledged,
            }
        }
    });
    let mut wire = Wire::connect(port);
    eventually("writing fails", || info(&mut wire, "aof_last_write_status") == "err");
    let refused = format!("{:?}", wire.line("SET other 1"));
    assert!(refused.contains("MISCONF Errors writing to the AOF file"), "{refused}");
    assert!(wire.line("GET other").error().is_none(), "reads go on");
    // The PING error tells sentinels that the master cannot accept writes, so they fail over.
    let pinged = format!("{:?}", wire.line("PING"));
    assert!(pinged.contains("MISCONF"), "{pinged}");
    // Pause the writer, or it would refill the disk before recovery is checked.
    pause.store(true, Ordering::SeqCst);
    std::fs::remove_file(disk.path("ballast")).unwrap();
    eventually("writing works again", || wire.line("SET other 1").is_ok());
    eventually("INFO reports the recovery", || info(&mut wire, "aof_last_write_status") == "ok");
    pause.store(false, Ordering::SeqCst);
    // The filler goes on until there is no space again.
    eventually("the disk is full once more", || info(&mut wire, "aof_last_write_status") == "err");
    child.kill().unwrap();
    child.wait().unwrap();
    let acknowledged = filler.join().unwrap();
    assert!(acknowledged > 10, "{acknowledged}");
    let (mut child, port) = disk.server(fsync);
    let mut wire = Wire::connect(port);
    for number in 0..acknowledged {
        assert_eq!(wire.line(&format!("STRLEN key:{number}")), Reply::Integer(10_000), "key:{number}");
    }
    assert_eq!(wire.line("GET other").as_str(), Some("1"));
    child.kill().unwrap();
    child.wait().unwrap();
}
