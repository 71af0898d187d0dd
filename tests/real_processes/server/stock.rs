//! A server started from the configuration file of a stock Redis.

use crate::support::{Process, eventually, free_port};
use std::process::{Command, Stdio};
use vedette::base::resp::Reply;

/// Redis settings that this test overrides or cannot compare.
const OTHER: &[&str] = &["bind", "port", "dir", "daemonize", "save", "logfile", "unixsocket"];

fn started(arguments: &[&str]) -> std::process::Child {
    Command::new(env!("CARGO_BIN_EXE_vedette"))
        .arg("server")
        .args(arguments)
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap()
}

#[test]
fn every_redis_directive_is_accepted_with_its_default() {
    let redis = Process::redis(&[]);
    let all = redis.connect().line("CONFIG GET *");
    let words: Vec<&str> = all.as_array().unwrap().iter().map(|word| word.as_str().unwrap()).collect();
    let home = tempfile::tempdir().unwrap();
    let pid_path = home.path().join("server.pid");
    let mut text = String::from("include more.conf\n");
    for pair in words.as_chunks::<2>().0.iter().filter(|pair| !OTHER.contains(&pair[0])) {
        let value = match pair {
            ["pidfile", _] => pid_path.to_str().unwrap(),
            // CONFIG GET shows one string, but the file needs separate, unquoted arguments.
            [name, value] if value.contains(' ') && !name.starts_with("proc-title") => {
                text.push_str(&format!("{name} {value}\n"));
                continue;
            }
            [_, value] => value,
        };
        text.push_str(&format!("{} \"{value}\"\n", pair[0]));
    }
    assert!(text.lines().count() > 150, "{text}");
    let conf = home.path().join("redis.conf");
    let more = home.path().join("more.conf");
    let text = text.replace("more.conf", more.to_str().unwrap());
    std::fs::write(&more, "# what is said later counts\nmaxclients 77\nhz 20\n").unwrap();
    let (conf, home) = (conf.display().to_string(), home.path().display().to_string());
    let flags = |port: &str| -> Vec<String> {
        [&conf, "--port", port, "--bind", "127.0.0.1", "--dir", &home].map(str::to_owned).to_vec()
    };
    std::fs::write(&conf, &text).unwrap();
    let port = free_port().to_string();
    let flags = flags(&port);
    let mut child = started(&flags.iter().map(String::as_str).collect::<Vec<_>>());
    let ask = |line: &str| {
        let mut wire = crate::support::Wire::try_connect(port.parse().unwrap())?;
        wire.try_ask(&line.split(' ').collect::<Vec<_>>())
    };
    eventually("it answers", || {
        if child.try_wait().unwrap().is_some() {
            let mut said = String::new();
            std::io::Read::read_to_string(child.stderr.as_mut().unwrap(), &mut said).unwrap();
            panic!("the server exited: {said}");
        }
        ask("PING").is_some_and(|reply| reply.as_str() == Some("PONG"))
    });
    // Directives after the `include` override the included file.
    let hz = ask("CONFIG GET hz").unwrap();
    assert_eq!(hz.as_array().unwrap()[1].as_str(), Some("10"));
    assert_eq!(std::fs::read_to_string(&pid_path).unwrap().trim(), child.id().to_string());
    let names = ask("CONFIG GET *").unwrap();
    let known: Vec<&str> =
        names.as_array().unwrap().iter().step_by(2).filter_map(|name| name.as_str()).collect();
    let missing: Vec<&&str> = words.iter().step_by(2).filter(|name| !known.contains(name)).collect();
    assert!(missing.is_empty(), "{missing:?}");
    ask("SHUTDOWN NOSAVE");
    assert!(child.wait().unwrap().success());
    assert!(!pid_path.exists(), "the pid file is removed on exit");
}

#[test]
fn unsupported_directive_is_rejected_with_location_and_reason() {
    let home = tempfile::tempdir().unwrap();
    let conf = home.path().join("redis.conf");
    let path = conf.display().to_string();
    for (text, what) in [
        ("hz 10\nimport-mode yes", "line 2: 'import-mode': only 'no' is supported"),
        ("rename-command NOSUCH x", "unknown command 'NOSUCH'"),
        ("loadmodule /lib/x.so", "/lib/x.so"),
        ("tls-auth-clients-user CN", "'tls-auth-clients-user'"),
        ("include /nonexistent.conf", "line 1: 'include': /nonexistent.conf cannot be read"),
    ] {
        std::fs::write(&conf, text).unwrap();
        let output = started(&[&path]).wait_with_output().unwrap();
        let said = String::from_utf8_lossy(&output.stderr).into_owned();
        assert!(!output.status.success() && said.contains(what), "{text}: {said}");
    }
    std::fs::write(&conf, format!("include {path}")).unwrap();
    let output = started(&[&path]).wait_with_output().unwrap();
    assert!(String::from_utf8_lossy(&output.stderr).contains("include cycle"));
}

#[test]
fn rename_command_is_applied() {
    let names = ["--rename-command", "FLUSHALL", "", "--rename-command", "CONFIG", "b840fc02"];
    let both = [Process::vedette(&names), Process::redis(&names)];
    let replica = Process::vedette(&["--replicaof", &format!("127.0.0.1 {}", both[0].port)]);
    let renamed = ["--rename-command", "SET", "put"];
    let writers = [Process::vedette(&renamed), Process::redis(&renamed)];
    let said = |servers: &[Process; 2], lines: &[&str]| {
        let [own, other] = servers;
        let (mut own, mut other) = (own.connect(), other.connect());
        for line in lines {
            assert_eq!(own.line(line), other.line(line), "{line}");
        }
    };
    said(
        &both,
        &[
            "SET a 1",
            "FLUSHALL",
            "flushall now",
            "CONFIG GET hz",
            "b840fc02 GET hz",
            "B840FC02 SET hz 20",
            "GET a",
        ],
    );
    said(&writers, &["SET a 1", "PUT a 1", "GET a", "MULTI", "put a 2", "SET b 1", "EXEC", "PUT", "GET a"]);
    for server in &writers {
        let script = "return {redis.call('PUT', 'b', 3), redis.pcall('SET', 'b', 4).err ~= nil}";
        let answer = server.connect().ask(&["EVAL", script, "0"]);
        assert_eq!(answer, Reply::Array(vec![Reply::Simple("OK".into()), Reply::Integer(1)]));
    }
    // Replicas receive the original command name.
    let follower = Process::vedette(&["--replicaof", &format!("127.0.0.1 {}", writers[0].port)]);
    assert!(writers[0].connect().line("PUT c 5").is_ok());
    eventually("the replica has it", || follower.connect().line("GET c").as_str() == Some("5"));
    eventually("the other replica has its write", || replica.connect().line("GET a").as_str() == Some("1"));
}

#[test]
fn transparent_huge_pages_are_disabled_by_default() {
    for (flags, enabled) in [(&[][..], "0"), (&["--disable-thp", "no"][..], "1")] {
        let server = Process::vedette(flags);
        let status = std::fs::read_to_string(format!("/proc/{}/status", server.pid())).unwrap();
        let line = status.lines().find_map(|line| line.strip_prefix("THP_enabled:"));
        // Older kernels do not report this field.
        assert!(line.is_none_or(|line| line.trim() == enabled), "{flags:?}: {line:?}");
    }
}

/// As in Redis, a server without write access to /run still starts.
#[test]
fn unwritable_pid_file_does_not_prevent_start() {
    let server = Process::vedette(&["--pidfile", "/proc/none/redis.pid"]);
    assert_eq!(server.connect().line("PING").as_str(), Some("PONG"));
}
