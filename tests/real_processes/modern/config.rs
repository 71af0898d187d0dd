//! Configuration files of current and old Redis and Valkey, for the server, the sentinel and ACLs.
//!
//! `files/directives.PEER.conf` holds every directive of a peer with its default. `VEDETTE_BLESS=1` records
//! them again.

use crate::support::{Peer, Process, Wire, eventually, free_port};
use std::ffi::OsStr;
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use vedette::base::config::server::{DIRECTIVES, ServerConfig, directives};
use vedette::base::resp::{Reply, encode};

/// Directives that `CONFIG GET *` omits in at least one peer.
const HIDDEN: &str = "cluster-message-gossip-perc cluster-ping-interval cluster-slot-migration-max-archived-tasks \
    cluster-slot-migration-sync-buffer-drain-timeout debug-context enable-debug-assert io-threads-always-active \
    key-load-delay lazyexpire-nested-arbitrary-keys loading-process-events-interval-bytes aof-disable-auto-gc \
    lua-enable-deprecated-api lua-enable-insecure-api min-io-threads-avoid-copy-reply \
    min-string-size-avoid-copy-reply min-string-size-avoid-copy-reply-threaded prefetch-batch-max-size \
    rdb-key-save-delay repl-rdb-channel use-exit-on-panic watchdog-period";

/// Latin-1, followed by GBK that happens to be a no-break space in UTF-8.
const PASSWORD: &[u8] = b"caf\xe9\xc2\xa0";

fn recorded_path(peer: Peer) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join(format!("tests/real_processes/modern/files/directives.{}.conf", peer.name()))
}

fn ask(wire: &mut Wire, args: &[&[u8]]) -> Reply {
    let mut request = Vec::new();
    encode::command(&mut request, args);
    wire.send_raw(&request);
    wire.next().expect("a reply")
}

fn value(wire: &mut Wire, name: &str) -> Vec<u8> {
    wire.ask(&["CONFIG", "GET", name]).as_array().unwrap()[1].as_bytes().unwrap().to_vec()
}

/// A folder for configuration files, in which `vedette` runs.
struct Folder(tempfile::TempDir);

/// A `vedette` process that is killed on drop.
struct Running {
    child: Child,
    port: u16,
    log: PathBuf,
}

impl Folder {
    fn new() -> Self {
        Folder(tempfile::tempdir().unwrap())
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn write(&self, name: &str, content: impl AsRef<[u8]>) {
        fs::create_dir_all(self.path(name).parent().unwrap()).unwrap();
        fs::write(self.path(name), content).unwrap();
    }

    fn command(&self, args: &[impl AsRef<OsStr>]) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_vedette"));
        command.args(args).current_dir(self.0.path()).stdin(Stdio::null());
        command
    }

    /// Runs a command to its end. Returns whether it succeeded, and all its output.
    fn run(&self, line: &str) -> (bool, String) {
        let output = self.command(&line.split(' ').collect::<Vec<_>>()).output().unwrap();
        (
            output.status.success(),
            String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned(),
        )
    }

    fn start(&self, port: u16, mut command: Command) -> Running {
        let log = self.path(&format!("{port}.log"));
        let child = command.stderr(fs::File::create(&log).unwrap()).spawn().unwrap();
        let mut running = Running { child, port, log };
        eventually("the process answers", || {
            assert!(running.child.try_wait().unwrap().is_none(), "{}", running.log());
            let reply = Wire::try_connect(port).and_then(|mut wire| wire.try_ask(&["PING"]));
            reply.is_some_and(|reply| !reply.error().is_some_and(|error| error.starts_with("LOADING")))
        });
        running
    }

    fn server(&self, args: &[impl AsRef<OsStr>]) -> Running {
        let (port, mut command) = (free_port(), self.command(&["server"]));
        command.args(args).args(["--port", &port.to_string(), "--save", ""]);
        self.start(port, command)
    }
}

impl Running {
    fn log(&self) -> String {
        fs::read_to_string(&self.log).unwrap()
    }

    fn log_in(&self, password: &[u8]) -> Wire {
        let mut wire = Wire::connect(self.port);
        assert!(ask(&mut wire, &[b"AUTH", password]).is_ok());
        wire
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

#[test]
fn peers_have_the_recorded_directives() {
    for peer in Peer::ALL {
        let Some(server) = Process::peer(peer, &[]) else { continue };
        let reply = server.connect().line(&format!("CONFIG GET * {HIDDEN}"));
        let words: Vec<&str> = reply.as_array().unwrap().iter().filter_map(Reply::as_str).collect();
        let line = |pair: &[&str; 2]| match pair[0] {
            "port" => "port \"6379\"\n".to_owned(),
            "dir" => "dir \".\"\n".to_owned(),
            // Depends on the limit on open files.
            "maxclients" => "maxclients \"10000\"\n".to_owned(),
            name => format!("{name} \"{}\"\n", pair[1]),
        };
        let lines: std::collections::BTreeSet<String> = words.as_chunks::<2>().0.iter().map(line).collect();
        let text: String = lines.into_iter().collect();
        if std::env::var_os("VEDETTE_BLESS").is_some() {
            fs::write(recorded_path(peer), &text).unwrap();
        }
        assert_eq!(fs::read_to_string(recorded_path(peer)).unwrap(), text, "{}", peer.name());
    }
}

#[test]
fn every_recorded_directive_is_accepted_and_can_be_read_back() {
    let server = Process::vedette(&[]);
    let mut wire = server.connect();
    for peer in Peer::ALL {
        let text = fs::read_to_string(recorded_path(peer)).unwrap();
        assert!(text.lines().count() > 200);
        let refused: Vec<_> =
            text.lines().filter_map(|line| ServerConfig::default().apply_text(line, line).err()).collect();
        assert_eq!(refused, []);
        for name in text.lines().filter_map(|line| line.split(' ').next()) {
            assert_eq!(wire.ask(&["CONFIG", "GET", name]).as_array().unwrap().len(), 2, "{name}");
        }
        // A stock sentinel accepts them all too.
        let folder = Folder::new();
        folder.write("sentinel.conf", format!("{text}sentinel monitor m 127.0.0.1 6380 2\n"));
        let (is_valid, output) = folder.run("check sentinel.conf");
        assert!(is_valid, "{output}");
    }
}

#[test]
fn each_name_belongs_to_one_directive() {
    let mut names: Vec<&str> =
        DIRECTIVES.iter().flat_map(|row| [Some(row.name), row.alias]).flatten().collect();
    names.sort_unstable();
    let repeated: Vec<_> = names.windows(2).filter(|pair| pair[0] == pair[1]).collect();
    assert!(repeated.is_empty(), "{repeated:?}");
    assert!(directives::is_secret(b"PrimaryAuth") && directives::is_secret(b"primaryuser"));
}

#[test]
fn tuning_is_accepted_and_reported_by_check_and_the_log() {
    let folder = Folder::new();
    folder.write(
        "redis.conf",
        "list-max-ziplist-entries 512\nlua-replicate-commands yes\nlookahead 8\ntcp-backlog 65536\n\
         syslog-enabled yes\nlist-compress-depth 1\nserver-cpulist 0-3\nmaxmemory-policy allkeys-lrm\n\
         slave-read-only no\nrepl-diskless-load flushdb\ntls-protocols \"TLSv1.1 TLSv1.2\"\nlog-format json\n\
         client-output-buffer-limit \"SLAVE 1mb 0 0\"\navailability-zone eu-1\nnotify-keyspace-events Kga\n",
    );
    let (is_valid, output) = folder.run("check redis.conf");
    assert!(is_valid, "{output}");
    let server = folder.server(&["redis.conf"]);
    for expected in [
        "syslog-enabled has no effect",
        "replica-read-only no has no effect",
        "there is no bind directive",
        "accepted without effect: list-max-ziplist-entries, lookahead, lua-replicate-commands",
    ] {
        assert!(output.contains(expected), "{expected}: {output}");
        eventually(expected, || server.log().contains(expected));
    }
    assert!(server.log().starts_with('{'), "{}", server.log());
    let mut wire = Wire::connect(server.port);
    assert_eq!(value(&mut wire, "bind"), b"127.0.0.1 -::1");
    assert_eq!(value(&mut wire, "lookahead"), b"8");
    assert!(wire.line("INFO server").as_str().unwrap().contains("availability_zone:eu-1\r\n"));
    assert_eq!(wire.line("HELLO 2").as_array().unwrap().last().unwrap().as_str(), Some("eu-1"));

    folder.write("redis.conf", "bind 127.0.0.1\n");
    assert_eq!(folder.run("check redis.conf"), (true, "redis.conf: valid: a data server\n".to_owned()));
}

#[test]
fn what_would_change_safety_or_results_is_refused() {
    let folder = Folder::new();
    for (text, expected) in [
        (&b"replica-read-only no\nreplicaof 127.0.0.1 1"[..], "writable replicas"),
        (b"cluster-databases 4\ncluster-enabled yes", "one database"),
        (b"tls-protocols TLSv1", "TLSv1.2"),
        (b"user app on +nonsense", "user 'app'"),
        (b"dir caf\xe9", "line 1: 'dir': the value is not valid UTF-8"),
        (b"sentinel myid 1\nrename-command SHUTDOWN \"\"", "cannot be renamed"),
        (b"sentinel myid 1\ntls-auth-clients-user CN", "default user"),
        (b"sentinel myid 1\ninclude a.conf", "include cycle"),
    ] {
        folder.write("a.conf", text);
        let (is_valid, output) = folder.run("check a.conf");
        assert!(!is_valid && output.contains(expected), "{expected}: {output}");
    }
}

#[test]
fn flags_are_read_as_redis_reads_them() {
    let folder = Folder::new();
    folder.write("data/first.conf", "hz 20\ninclude second.conf\n");
    folder.write("data/second.conf", "timeout 700\n");
    let group = fs::metadata(folder.path("data")).unwrap().gid();
    let args: [&[u8]; 12] = [
        b"--dir data",
        b"--include",
        b"data/first.conf",
        b"--maxmemory 10mb",
        b"--proc-title-template",
        b"--x",
        b"--requirepass",
        b"two w\xf6rds",
        b"--log-format",
        b"legacy",
        b"--unixsocket s",
        &format!("--unixsocketgroup {group}").into_bytes(),
    ];
    let server = folder.server(&args.map(OsStr::from_bytes));
    let mut wire = server.log_in(b"two w\xf6rds");
    for (name, expected) in
        [("hz", "20"), ("timeout", "700"), ("maxmemory", "10485760"), ("proc-title-template", "--x")]
    {
        assert_eq!(value(&mut wire, name), expected.as_bytes(), "{name}");
    }
    assert_eq!(fs::metadata(folder.path("data/s")).unwrap().gid(), group);
    let (started, output) = folder.run("server --port 0 --unixsocket t --unixsocketgroup no-such-group");
    assert!(!started && output.contains("'no-such-group' is not in /etc/group"), "{output}");
}

#[test]
fn passwords_and_comments_are_bytes() {
    let (first, second) = (Folder::new(), Folder::new());
    let head = b"\xef\xbb\xbf# \xc3\xdc\xc2\xeb\r\nrequirepass ";
    first.write("redis.conf", [head, PASSWORD, b"\r\nuser app on \">a b\xff\" +ping\r\n"].concat());
    let master = first.server(&["redis.conf"]);
    let mut wire = master.log_in(PASSWORD);
    assert_eq!(value(&mut wire, "requirepass"), PASSWORD);
    assert!(ask(&mut wire, &[b"AUTH", b"caf\xe8\xc2\xa0"]).error().is_some());
    assert!(ask(&mut Wire::connect(master.port), &[b"AUTH", b"app", b"a b\xff"]).is_ok());
    assert!(wire.line("SET k v").is_ok());

    second.write("users.acl", [b"\xef\xbb\xbfuser default on ~* +@all >", PASSWORD, b"\r\n"].concat());
    let text = format!(
        "aclfile users.acl\nprimaryauth \"caf\\xe9\\xc2\\xa0\"\nreplicaof 127.0.0.1 {}\n",
        master.port
    );
    second.write("redis.conf", text);
    let replica = second.server(&["redis.conf"]);
    let mut reader = replica.log_in(PASSWORD);
    eventually("the replica has the key", || reader.line("GET k").as_str() == Some("v"));
    assert!(!format!("{:?}", reader.line("CONFIG GET *")).contains("primaryauth"));
    assert!(ask(&mut reader, &[b"CONFIG", b"SET", b"primaryauth", b"\xfe x"]).is_ok());
    assert!(reader.line("CONFIG REWRITE").is_ok());
    let text = fs::read_to_string(second.path("redis.conf")).unwrap();
    assert!(text.starts_with("aclfile users.acl\nmasterauth \"\\xfe x\"\n"), "{text}");

    assert!(ask(&mut wire, &[b"CONFIG", b"SET", b"requirepass", b"\x80new"]).is_ok());
    assert!(wire.line("CONFIG REWRITE").is_ok());
    assert!(fs::read(first.path("redis.conf")).unwrap().starts_with(&head[3..]), "without the mark");
    drop(master);
    first.server(&["redis.conf"]).log_in(b"\x80new");
}

#[test]
fn sentinel_uses_includes_relative_scripts_and_byte_passwords() {
    let folder = Folder::new();
    let master = folder.server(&[OsStr::new("--requirepass"), OsStr::from_bytes(PASSWORD)]);
    let port = free_port();
    folder.write("home/notify.sh", "#!/bin/sh\n");
    fs::set_permissions(folder.path("home/notify.sh"), fs::Permissions::from_mode(0o700)).unwrap();
    folder.write("cluster.secret", "0123456789abcdef0123456789abcdef\n");
    folder.write(
        "home/secrets.conf",
        [b"sentinel auth-pass m ", PASSWORD, b"\nrequirepass \"\\xff\"\nhz 9\n"].concat(),
    );
    let text = format!(
        "\u{feff}port {port}\r\nbind 127.0.0.1\r\ndir home\r\nsentinel monitor m 127.0.0.1 {} 1\r\n\
         include secrets.conf\r\nsentinel notification-script m ./notify.sh\r\n\
         sentinel deny-scripts-reconfig yes\r\nsentinel deny-scripts-reconfig no\r\n",
        master.port
    );
    folder.write("sentinel.conf", text);
    let fleet = format!("--id 1 --peers 1=127.0.0.1:{port}");
    for line in ["check sentinel.conf".to_owned(), format!("import sentinel.conf {fleet} -o new.yaml")] {
        let (is_valid, output) = folder.run(&line);
        assert!(is_valid && output.contains("secrets.conf line 3: hz: has no effect"), "{output}");
    }
    assert_eq!(fs::read(folder.path("m.pass")).unwrap(), [PASSWORD, b"\n"].concat());
    folder.write("new.yaml", [&b"\xef\xbb\xbf"[..], &fs::read(folder.path("new.yaml")).unwrap()].concat());
    let (is_valid, output) = folder.run("check new.yaml");
    assert!(is_valid, "{output}");

    let line = format!("sentinel sentinel.conf {fleet} --cluster-secret-file cluster.secret");
    let sentinel = folder.start(port, folder.command(&line.split(' ').collect::<Vec<_>>()));
    let mut wire = sentinel.log_in(b"\xff");
    let mut data = master.log_in(PASSWORD);
    let is_logged_in =
        |data: &mut Wire| data.line("CLIENT LIST").as_str().unwrap().contains("name=sentinel-");
    eventually("the sentinel logs in", || is_logged_in(&mut data));
    eventually("the password is stored", || {
        ask(&mut wire, &[b"SENTINEL", b"SET", b"m", b"auth-pass", b"\xfdnew"]).is_ok()
    });
    assert!(ask(&mut data, &[b"CONFIG", b"SET", b"requirepass", b"\xfdnew"]).is_ok());
    data.line("CLIENT KILL USER default");
    eventually("the sentinel logs in with the new password", || is_logged_in(&mut data));
    assert!(wire.line("SENTINEL SET m client-reconfig-script ./notify.sh").is_ok());
    let script = folder.path("home/notify.sh").canonicalize().unwrap();
    eventually("both scripts have absolute paths", || {
        let fields = wire.line("SENTINEL MASTER m");
        fields.as_array().unwrap_or_default().iter().filter(|field| field.as_str() == script.to_str()).count()
            == 2
    });
}

#[test]
fn import_refuses_what_check_refuses() {
    let folder = Folder::new();
    for line in ["user app on +nonsense", "sentinel down-after-milliseconds m 1", "tls-protocols SSLv3"] {
        folder.write("sentinel.conf", format!("sentinel monitor m 127.0.0.1 6379 2\n{line}\n"));
        assert!(!folder.run("check sentinel.conf").0, "{line}");
        assert!(!folder.run("import sentinel.conf --bootstrap-expect 3").0, "{line}");
    }
}
