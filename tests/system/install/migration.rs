//! `vedette init` with the files of Redis Sentinel and Redis.

use super::{Workspace, words};
use std::fs;
use std::process::Command;
use vedette::base::config::server::ServerConfig;

const HOSTS: &str = "init --hosts 10.0.0.1,10.0.0.2,10.0.0.3";
const OLD: &str = "--from-sentinel sentinel.conf --from-redis redis.conf";
/// As Redis Sentinel rewrites it after a failover.
const SENTINEL: &str = "port 26379
daemonize yes
dir \"/var/lib/redis\"
sentinel monitor shop 10.0.0.2 6379 2
sentinel auth-pass shop data-secret
sentinel down-after-milliseconds shop 8000
user default on nopass sanitize-payload ~* &* +@all
sentinel myid 0123456789012345678901234567890123456789
sentinel config-epoch shop 3
sentinel known-replica shop 10.0.0.1 6379
sentinel known-replica shop 10.0.0.3 6379
sentinel known-sentinel shop 10.0.0.3 26379 1123456789012345678901234567890123456789
";
const REDIS: &str = "bind 10.0.0.1 127.0.0.1
port 6379
logfile /var/log/redis/redis-server.log
requirepass data-secret
masterauth data-secret
replicaof 10.0.0.2 6379
replica-priority 0
always-show-logo no
user default on >data-secret sanitize-payload ~* &* +@all
";

impl Workspace {
    /// The lines are added to the usual old files.
    fn with_old(sentinel: &str, redis: &str) -> Self {
        let workspace = Workspace::new();
        workspace.put("sentinel.conf", &format!("{SENTINEL}{sentinel}"));
        workspace.put("redis.conf", &format!("{REDIS}{redis}"));
        workspace
    }

    fn put(&self, name: &str, text: &str) {
        fs::write(self.0.path().join(name), text).unwrap();
    }

    /// Removes the lines that start with one of `starts`.
    fn strip(&self, name: &str, starts: &[&str]) {
        let text = fs::read_to_string(self.0.path().join(name)).unwrap();
        let kept = text.lines().filter(|line| !starts.iter().any(|start| line.starts_with(start)));
        self.put(name, &kept.flat_map(|line| [line, "\n"]).collect::<String>());
    }

    /// Returns the output and the diagnostics.
    #[track_caller]
    fn migrate(&self, options: &str) -> String {
        let output = self.run(&words(&format!("{HOSTS} {options}")));
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(output.status.success(), "{options}: {text}");
        assert!(!text.contains("-secret"), "{text}");
        text
    }

    #[track_caller]
    fn assert_no_migration(&self, options: &str, reason: &str) {
        self.assert_refused(&words(&format!("{HOSTS} {options}")), reason);
    }

    fn bundled_server(&self) -> ServerConfig {
        let mut config = ServerConfig::default();
        config.apply_text(&self.read("10.0.0.3/server-6380.conf"), "server-6380.conf").unwrap();
        config
    }

    fn secret(&self, name: &str) -> String {
        self.read(&format!("10.0.0.3/secrets/{name}")).trim_end().to_owned()
    }
}

fn all_stages() -> String {
    format!("{OLD} --open-lookups --bundled-port 6380")
}

#[test]
fn each_stage_is_one_run_that_can_be_repeated() {
    let workspace = Workspace::with_old("", "min-replicas-max-lag 7\n");
    let first = format!("{OLD} --open-lookups");
    let output = workspace.migrate(&first);
    for line in ["line 2: daemonize", "line 3: dir", "line 8: sentinel myid", "user default"] {
        assert!(output.contains(&format!("sentinel.conf: left out: {line}")), "{output}");
    }
    let sentinel = workspace.sentinel("10.0.0.3", 3);
    let group = &sentinel.masters[0];
    assert_eq!((group.name.as_str(), group.address.to_string()), ("shop", "10.0.0.2:6379".to_owned()));
    assert_eq!((group.replicas.len(), group.down_after_milliseconds), (2, 8000));
    assert_eq!(group.host_timeout_milliseconds, 0);
    assert!(sentinel.open_lookups && sentinel.requirepass_file.is_some() && sentinel.users.len() == 1);
    assert_eq!(workspace.secret("data.pass"), "data-secret");
    assert!(!workspace.read("10.0.0.3/install").contains("vedette-server@"));
    assert_eq!(workspace.migrate(&first), "Nothing changed in vedette-fleet.\n");
    workspace.assert_no_migration("--open-lookups --finish-migration", "the last step");
    workspace.assert_no_migration("--open-lookups --proxy", "need bundled servers");
    workspace.assert_no_migration("--open-lookups --bundled-port 6380", "add --from-sentinel");
    workspace.assert_no_migration(&format!("{OLD} --bundled-port 6380"), "has --open-lookups");
    workspace.assert_no_migration(&format!("{first} --bundled-port 6379"), "choose a free port");

    // The password has been rotated, and Redis has written the sentinels' values into its file.
    let rotated = REDIS.replace("data-secret", "newer-secret");
    workspace.put("redis.conf", &format!("{rotated}min-replicas-to-write 1\nmin-replicas-max-lag 9\n"));
    let output = workspace.migrate(&all_stages());
    assert!(output.contains("migrate shop --servers 10.0.0.1:6380,10.0.0.2:6380,10.0.0.3:6380"), "{output}");
    let server = workspace.bundled_server();
    assert_eq!((server.port, server.min_replicas_to_write, server.min_replicas_max_lag_s), (6380, 0, 7));
    assert!(server.replicaof.is_none() && server.users.is_empty());
    assert_eq!(server.masterauth_file, server.requirepass_file);
    assert!(workspace.read("10.0.0.3/install").contains("vedette-server@6380 vedette-sentinel@3"));
    workspace.assert_no_migration("--open-lookups --bundled-port 6381", "already have the port 6380");

    fs::remove_file(workspace.0.path().join("redis.conf")).unwrap();
    assert_eq!(workspace.migrate(&all_stages()), "Nothing changed in vedette-fleet.\n");
    workspace.migrate("--open-lookups --finish-migration --durability sync");
    let group = &workspace.sentinel("10.0.0.3", 3).masters[0];
    assert!(group.replicas.iter().chain([&group.address]).all(|server| server.port == 6380));
    assert_eq!((group.replicas.len(), group.host_timeout_milliseconds), (2, 1000));
    assert_eq!(workspace.migrate("--open-lookups --durability sync"), "Nothing changed in vedette-fleet.\n");
    workspace.migrate("--open-lookups --maxmemory 1gb");
    assert!(workspace.read("10.0.0.3/server-6380.conf").contains("\nmaxmemory 1gb\n"));
}

#[test]
fn server_settings_are_kept_or_reported() {
    let workspace = Workspace::with_old(
        "sentinel rename-command shop CONFIG hidden\n",
        "include more.conf\nrename-command CONFIG hidden\nrename-command KEYS \"\"\nsave 900 1\n",
    );
    workspace.put("more.conf", "\u{feff}databases 4\r\nsave 60 5\r\nunixsocket /run/redis.sock\r\n");
    let output = workspace.migrate(&all_stages());
    for line in ["3: logfile", "6: replicaof", "7: replica-priority", "8: always-show-logo"] {
        assert!(output.contains(&format!("redis.conf: left out: line {line}")), "{output}");
    }
    assert!(output.contains("more.conf: left out: line 3: unixsocket"), "{output}");
    let server = workspace.bundled_server();
    assert_eq!((server.databases, server.save.len(), server.replica_priority), (4, 2, 100));
    assert_eq!(server.bind, ["10.0.0.3", "127.0.0.1", "-::1"]);
    assert_eq!(server.stock.renames, [("CONFIG".into(), "hidden".into()), ("KEYS".into(), String::new())]);
    assert!(!server.aof.enabled && server.logfile.is_empty());
    assert_eq!(workspace.sentinel("10.0.0.3", 3).masters[0].rename_commands["CONFIG"], "hidden");
}

#[test]
fn a_file_that_lists_no_replicas_names_only_the_master() {
    let workspace = Workspace::with_old("", "");
    workspace.strip("sentinel.conf", &["sentinel known-"]);
    workspace.migrate(&all_stages());
    assert!(workspace.sentinel("10.0.0.3", 3).masters[0].replicas.is_empty());
}

#[test]
fn access_without_a_password_needs_a_flag() {
    let workspace = Workspace::with_old("", "");
    workspace.assert_no_migration(OLD, "Add --open-lookups");
    workspace.strip("redis.conf", &["requirepass", "masterauth", "user"]);
    workspace.strip("sentinel.conf", &["sentinel auth-pass"]);
    workspace.assert_no_migration(&all_stages(), "--no-data-password");
    workspace.migrate(&format!("{} --no-data-password", all_stages()));
    let server = workspace.bundled_server();
    assert!(server.requirepass_file.is_none() && server.masterauth_file.is_none() && !server.protected_mode);
    assert!(workspace.sentinel("10.0.0.3", 3).auth_pass_file.is_none());
    assert!(!workspace.read("10.0.0.3/cli.yaml").contains("data.pass"));
}

#[test]
fn the_default_user_is_read_as_its_server_reads_it() {
    let valkey = Workspace::with_old("", "");
    valkey.strip("sentinel.conf", &["user default"]);
    let text = fs::read_to_string(valkey.0.path().join("sentinel.conf")).unwrap();
    let login = "requirepass own-secret\nuser default on sanitize-payload >own-secret ~* &* alldbs +@all\n";
    valkey.put("sentinel.conf", &format!("{text}{login}"));
    valkey.migrate(OLD);
    assert_eq!(valkey.secret("sentinel.pass"), "own-secret");

    let options = format!("{OLD} --open-lookups");
    let reset = Workspace::with_old("", "aclfile users.acl\n");
    reset.strip("redis.conf", &["user"]);
    reset.put("users.acl", "user shop on >shop-secret +get\n");
    reset.assert_no_migration(&options, "--no-data-password");

    let invalid = Workspace::with_old("", "");
    invalid.put("redis.conf", "bind 10.0.0.1\nrequirepass two words\n");
    invalid.assert_no_migration(&options, "requirepass");
}

#[test]
fn open_sentinels_take_a_given_password() {
    let workspace = Workspace::with_old("", "");
    workspace.put("sent", "data-secret\n");
    workspace.migrate(&format!("{OLD} --open-lookups --sentinel-password-file sent"));
    assert_eq!(workspace.secret("sentinel.pass"), "data-secret");
}

#[test]
fn named_users_keep_their_logins() {
    let workspace = Workspace::with_old(
        "requirepass own-secret\nuser app on >app-secret +sentinel\nsentinel auth-user shop watcher\n",
        "aclfile users.acl\nmasteruser copier\nmasterauth copy-secret\n",
    );
    workspace.strip("sentinel.conf", &["user default"]);
    workspace.strip("redis.conf", &["user", "requirepass"]);
    let users = "user default off\nuser copier on >copy-secret +psync\nuser watcher on >data-secret +info\n";
    workspace.put("users.acl", users);
    workspace.migrate(&format!("{OLD} --bundled-port 6380"));
    assert_eq!(
        ["sentinel.pass", "data.pass", "masterauth.pass"].map(|name| workspace.secret(name)),
        ["own-secret", "data-secret", "copy-secret"]
    );
    let sentinel = workspace.sentinel("10.0.0.3", 3);
    assert_eq!(sentinel.masters[0].auth_user.as_deref(), Some("watcher"));
    assert!(sentinel.users.len() == 1 && !workspace.path("10.0.0.3/secrets/sentinel-app.pass").exists());
    assert!(workspace.read("10.0.0.3/cli.yaml").contains("server-user: watcher"));
    let (server, text) = (workspace.bundled_server(), workspace.read("10.0.0.3/server-6380.conf"));
    assert_eq!((server.masteruser.as_deref(), server.users.len()), (Some("copier"), 3));
    assert!(server.requirepass_file.is_none() && server.aclfile.is_none());
    assert!(text.contains("+info +vedette ") && !text.contains("-secret"), "{text}");
}

#[test]
fn other_groups_stay_monitored_with_their_own_passwords() {
    let workspace = Workspace::with_old(
        "port 5000\nsentinel monitor cache 10.0.0.7 6379 2\nsentinel auth-pass cache cache-secret\n\
         sentinel monitor open 10.0.0.8 7000 2\n",
        "",
    );
    workspace.assert_no_migration(&all_stages(), "add --name");
    let output = workspace.migrate(&format!("{} --name shop", all_stages()));
    assert!(output.contains("cache stays monitored"), "{output}");
    let sentinel = workspace.sentinel("10.0.0.3", 3);
    assert!(sentinel.port == 5000 && sentinel.peers.iter().all(|peer| peer.address.port == 5000));
    let files = sentinel.masters.iter().map(|it| it.auth_pass_file.as_ref()?.file_name()?.to_str());
    assert_eq!(Vec::from_iter(files), [Some("data.pass"), Some("group-cache.pass"), None]);
    assert!(sentinel.auth_pass_file.is_none());
    assert_eq!(workspace.secret("group-cache.pass"), "cache-secret");
    assert_eq!(workspace.migrate("--open-lookups"), "Nothing changed in vedette-fleet.\n");
}

#[test]
fn certificates_stay_on_their_hosts() {
    let tls = "tls-replication yes\ntls-cert-file pki/db/tls/host.crt\ntls-key-file pki/db/tls/host.key\n\
               tls-ca-cert-file pki/ca/ca.crt\n";
    let workspace = Workspace::with_old(tls, &format!("{tls}port 0\ntls-port 6379\n"));
    workspace.succeed(&words("certs --hosts db --dir pki"));
    workspace.assert_no_migration(&all_stages(), "add --tls-verify-name no");
    workspace.migrate(&format!("{} --tls-verify-name no", all_stages()));
    let script = workspace.read("10.0.0.3/install");
    assert!(script.contains("/pki/db/tls/host.key'") && !workspace.path("ca").exists(), "{script}");
    assert!(
        Command::new("bash").arg("-n").arg(workspace.path("10.0.0.3/install")).status().unwrap().success()
    );
    assert_eq!(workspace.read("10.0.0.3/tls/ca.crt"), workspace.read("../pki/ca/ca.crt"));
    for file in ["cli.yaml", "sentinel-3.yaml", "server-6380.conf"] {
        let text = workspace.read(&format!("10.0.0.3/{file}")).replace(':', "");
        assert!(text.contains("tls-verify-name no\n"), "{text}");
    }
    // Redis demands client certificates unless its file says otherwise.
    assert!(workspace.read("10.0.0.3/server-6380.conf").contains("tls-auth-clients yes\n"));
    let sentinel = workspace.sentinel("10.0.0.3", 3);
    assert!(sentinel.tls_port == 26379 && sentinel.open_lookups && !sentinel.tls_allow_plaintext);
    assert_eq!(workspace.migrate("--open-lookups"), "Nothing changed in vedette-fleet.\n");
}

#[test]
fn what_cannot_be_kept_is_refused() {
    for (sentinel, redis, options, reason) in [
        ("", "loadmodule /json.so\n", "", "omit --bundled-port"),
        ("", "include absent.conf\n", "", "absent.conf cannot be read"),
        ("", "port 7000\n", "", "knows no such server"),
        ("", "bind 127.0.0.1\n", "", "only loopback"),
        ("", "user default on >other-secret ~* &* +@all\n", "", "--data-password-file"),
        ("port 26380\n", "", "", "for HTTP"),
        (
            "tls-replication yes\ntls-ca-cert-file ca.crt\n",
            "tls-client-cert-file own.crt\n",
            "",
            "tls-client-cert-file",
        ),
        ("sentinel unknown-line\n", "", "", "unknown directive"),
        ("", "", "--tls", "omit --tls"),
        ("", "", "--name other", "groups: shop"),
        ("", "", "--durability sync", "need bundled servers"),
        ("", "", "--finish-migration", "the last step"),
    ] {
        let workspace = Workspace::with_old(sentinel, redis);
        workspace.assert_no_migration(&format!("{} {options}", all_stages()), reason);
    }
    let workspace = Workspace::with_old("", "loadmodule /json.so\n");
    workspace.assert_no_migration("--from-sentinel sentinel.conf --from-redis sentinel.conf", "a sentinel");
    workspace.assert_no_migration("--bundled-port 6380", "starts with --from-sentinel");
    assert!(workspace.migrate(&format!("{OLD} --open-lookups")).contains("must stay on stock servers"));
}
