//! The folders that `vedette init` and `vedette certs` write. The scenarios in this directory install them.

mod later_runs;
mod migration;

use crate::support::external;
use serde_json::Value;
use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use vedette::base::config::sentinel::{self, SentinelConfig};

const HOSTS: &str = "10.0.0.1,db2.example,fd00::3";

/// A working directory for the commands.
struct Workspace(tempfile::TempDir);

impl Workspace {
    fn new() -> Self {
        Workspace(tempfile::tempdir().unwrap())
    }

    fn run(&self, args: &[&str]) -> Output {
        Command::new(env!("CARGO_BIN_EXE_vedette")).args(args).current_dir(self.0.path()).output().unwrap()
    }

    #[track_caller]
    fn succeed(&self, args: &[&str]) -> String {
        let output = self.run(args);
        assert!(output.status.success(), "{args:?}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap()
    }

    #[track_caller]
    fn json(&self, args: &[&str]) -> Value {
        serde_json::from_str(&self.succeed(&[args, &["--json"]].concat())).unwrap()
    }

    #[track_caller]
    fn assert_refused(&self, args: &[&str], reason: &str) {
        let before = self.files();
        let output = self.run(args);
        let error = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(2), "{args:?}: {error}");
        assert!(error.contains(reason), "{args:?}: {error}");
        assert!(self.files() == before, "{args:?} changed files");
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join("vedette-fleet").join(name)
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap()
    }

    fn sentinel(&self, host: &str, id: usize) -> SentinelConfig {
        let text = self.read(&format!("{host}/sentinel-{id}.yaml"));
        sentinel::parse(&text).unwrap_or_else(|errors| panic!("{errors:?}\n{text}"))
    }

    fn files(&self) -> BTreeMap<PathBuf, String> {
        let mut files = BTreeMap::new();
        let mut pending = vec![self.0.path().to_owned()];
        while let Some(path) = pending.pop() {
            if path.is_dir() {
                pending.extend(fs::read_dir(&path).unwrap().map(|entry| entry.unwrap().path()));
            } else {
                files.insert(path.clone(), fs::read_to_string(&path).unwrap());
            }
        }
        files
    }
}

fn addresses(count: usize) -> Vec<String> {
    (1..=count).map(|number| format!("10.0.0.{number}")).collect()
}

fn openssl_accepts(ca: &Path, certificate: &Path, args: &[&str]) -> bool {
    let mut command = external("openssl");
    command.args(["verify", "-x509_strict", "-CAfile"]).arg(ca).args(args).arg(certificate);
    command.output().unwrap().status.success()
}

#[test]
fn secrets_are_private_shared_by_hosts_and_never_printed() {
    let workspace = Workspace::new();
    let output = workspace.succeed(&["init", "--hosts", HOSTS, "--tls"]);
    let mut secrets = Vec::new();
    for name in
        words("cluster.secret data.pass sentinel.pass sentinel-app.pass http-admin.pass http-metrics.pass")
    {
        let secret = workspace.read(&format!("10.0.0.1/secrets/{name}"));
        assert!(secret.len() > 32 && !secrets.contains(&secret) && !output.contains(secret.trim()), "{name}");
        assert_eq!(secret, workspace.read(&format!("fd00::3/secrets/{name}")));
        secrets.push(secret);
    }
    let ca_key = workspace.read("ca/ca.key");
    for (path, text) in workspace.files() {
        for owned in [path.as_path(), path.parent().unwrap()] {
            assert_eq!(fs::metadata(owned).unwrap().permissions().mode() & 0o077, 0, "{owned:?}");
        }
        assert_eq!(text == ca_key, path == workspace.path("ca/ca.key"), "{path:?}");
    }
    assert!(output.contains("scp -r vedette-fleet/fd00::3 '[fd00::3]:'"), "{output}");
    let other = Workspace::new();
    other.succeed(&["init", "--hosts", HOSTS]);
    assert!(!secrets.contains(&other.read("10.0.0.1/secrets/data.pass")));
}

#[test]
fn install_lets_everyone_read_only_files_that_cannot_hold_a_secret() {
    let workspace = Workspace::new();
    workspace.succeed(&["init", "--hosts", HOSTS, "--tls", "--proxy", "--archive", "s3://b/p"]);
    let script = workspace.read("10.0.0.1/install");
    let (functions, _) = script.split_once("\nreplace=no ").unwrap();
    // Prints each file's mode and path in place of every change to this machine.
    let dry_run = r#"
        put() { echo "$3 $2"; }
        getent() { :; }
        install() { :; }
        systemctl() { :; }
        replace=no kept=no is_installed=no
        install_files
    "#;
    let mut bash = Command::new("bash");
    bash.arg("-c").arg(format!("{functions}{dry_run}")).current_dir(workspace.path("10.0.0.1"));
    let output = bash.output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let listing = String::from_utf8(output.stdout).unwrap();
    for name in ["sentinel-1.yaml", "server-6379.conf", "proxy-mymaster.env", "archive-mymaster.env"] {
        assert!(listing.contains(&format!("640 /etc/vedette/{name}\n")), "{listing}");
    }
    for (mode, path) in listing.lines().filter_map(|line| line.split_once(' ')) {
        let is_public = path == "/etc/vedette/cli.yaml"
            || ["/etc/systemd/", "/etc/needrestart/"].iter().any(|dir| path.starts_with(dir));
        assert_eq!(mode.ends_with('0'), !is_public, "{mode} {path}");
    }
}

#[test]
fn all_processes_get_one_installation_name() {
    let workspace = Workspace::new();
    workspace.succeed(&["init", "--hosts", HOSTS]);
    for (host, id) in [("10.0.0.1", 1), ("fd00::3", 3)] {
        assert_eq!(workspace.sentinel(host, id).installation.unwrap().to_string(), "mymaster@10.0.0.1");
        assert!(
            workspace
                .read(&format!("{host}/server-6379.conf"))
                .contains("\ninstallation mymaster@10.0.0.1\n")
        );
    }
}

#[test]
fn invalid_input_is_refused_and_writes_nothing() {
    let workspace = Workspace::new();
    let too_many = addresses(24).join(",");
    for (hosts, reason) in [
        ("a,b", "at least 3"),
        ("a,b,A.", "twice"),
        ("a,fd00::1,[FD00:0::1]", "twice"),
        ("a,b,localhost", "loopback"),
        ("a,b,::ffff:127.0.0.2", "loopback"),
        ("a,b,0.0.0.0", "address of one host"),
        ("a,b,fe80::1", "link-local"),
        ("a,b,c:6379", "without a port"),
        ("a,b,ca", "reserved"),
        ("a,b,", "expected a host name"),
        ("a,b,../c", "expected a host name"),
        ("a,b,10.0.0.300", "expected a host name"),
        (&too_many, "limit is 23"),
    ] {
        workspace.assert_refused(&["init", "--hosts", hosts], reason);
    }
    workspace.assert_refused(&["init", "--hosts", HOSTS, "--name", "my master"], "letters");
    workspace.assert_refused(&["init", "--hosts", HOSTS, "--shards", "0"], "--shards");
    workspace.assert_refused(&["init", "--hosts", HOSTS, "--days", "9"], "add --tls");
    workspace.assert_refused(&["init", "--hosts", HOSTS, "--tls", "--alt-name", "x=y"], "not in --hosts");
    for size in ["4", "0", "lots"] {
        workspace.assert_refused(&["init", "--hosts", HOSTS, "--maxmemory", size], "at least 1mb");
    }
    fs::create_dir(workspace.path("")).unwrap();
    fs::write(workspace.path("notes"), "").unwrap();
    workspace.assert_refused(&["init", "--hosts", HOSTS], "is not empty");
}

#[test]
fn any_host_is_refused_or_gives_a_valid_configuration() {
    const PIECES: [&str; 20] = [
        "a", "B", "no", "null", "1", "0x1f", "1e3", ".", ".", "-", "_", ":", "::", "fd00", "[", "]", "'",
        "$", " ", "é",
    ];
    let mut random = fastrand::Rng::with_seed(1);
    let mut accepted = 0;
    for _ in 0..60 {
        let host: String = (0..random.usize(1..4)).map(|_| PIECES[random.usize(..PIECES.len())]).collect();
        let workspace = Workspace::new();
        let output = workspace.run(&["init", "--json", &format!("--hosts={host},host2,host3")]);
        if output.status.code() == Some(2) {
            continue;
        }
        let summary: Value = serde_json::from_slice(&output.stdout).unwrap();
        let host = summary["hosts"][0]["host"].as_str().unwrap();
        assert_eq!(workspace.sentinel(host, 1).masters[0].address.host, host);
        accepted += 1;
    }
    assert!(accepted > 0);
}

#[test]
fn voters_are_odd_and_shards_are_spread_evenly() {
    for (count, shards, voters) in [(3, 1, 3), (3, 4, 3), (4, 4, 3), (5, 3, 5), (6, 6, 5), (10, 2, 7)] {
        let workspace = Workspace::new();
        let hosts = addresses(count);
        let summary = workspace.json(&["init", "--hosts", &hosts.join(","), "--shards", &shards.to_string()]);
        let (mut masters, mut servers) = (vec![0; count], vec![0; count]);
        for (index, host) in hosts.iter().enumerate() {
            let config = workspace.sentinel(host, index + 1);
            assert_eq!(config.peers.len(), if index < voters { voters } else { 0 });
            assert_eq!(config.masters.len(), shards);
            for group in summary["groups"].as_array().unwrap() {
                let (master_host, port) = group["master"].as_str().unwrap().split_once(':').unwrap();
                let Ok(text) = fs::read_to_string(workspace.path(&format!("{host}/server-{port}.conf")))
                else {
                    continue;
                };
                assert_eq!(
                    text.contains(&format!("\nreplicaof {master_host} {port}\n")),
                    host != master_host
                );
                masters[index] += usize::from(host == master_host);
                servers[index] += 1;
            }
        }
        for (per_host, total) in [(masters, shards), (servers, 3 * shards)] {
            assert_eq!(per_host.iter().sum::<usize>(), total);
            assert!(per_host.iter().max().unwrap() - per_host.iter().min().unwrap() <= 1, "{per_host:?}");
        }
    }
}

#[test]
fn renewed_certificates_pass_strict_verification_under_the_first_ca() {
    let workspace = Workspace::new();
    workspace.succeed(&["init", "--hosts", HOSTS, "--tls"]);
    let before = workspace.files();
    let summary =
        workspace.json(&["certs", "--hosts", HOSTS, "--days", "10d", "--alt-name", "db2.example=10.0.0.2"]);
    assert_eq!(summary["ca_created"], false);
    for (path, text) in workspace.files() {
        let is_renewed = path.ends_with("host.crt") || path.ends_with("host.key");
        assert_eq!(before[&path] != text, is_renewed, "{path:?}");
    }
    let accepts = |host: &str, args: &[&str]| {
        openssl_accepts(&workspace.path("ca/ca.crt"), &workspace.path(&format!("{host}/tls/host.crt")), args)
    };
    assert!(accepts("10.0.0.1", &["-purpose", "sslserver", "-verify_ip", "10.0.0.1"]));
    assert!(accepts("fd00::3", &["-purpose", "sslclient", "-verify_ip", "fd00::3"]));
    assert!(accepts("db2.example", &["-verify_hostname", "db2.example", "-verify_ip", "10.0.0.2"]));
    assert!(accepts("db2.example", &["-verify_hostname", "localhost", "-verify_ip", "127.0.0.1"]));
    assert!(!accepts("10.0.0.1", &["-verify_ip", "10.0.0.2"]));
    let in_11_days = std::time::UNIX_EPOCH.elapsed().unwrap().as_secs() + 11 * 86_400;
    assert!(!accepts("10.0.0.1", &["-attime", &in_11_days.to_string()]));
}

#[test]
fn certificates_keep_their_names_until_one_is_dropped() {
    let workspace = Workspace::new();
    workspace.succeed(&["init", "--hosts", "a,b,c", "--tls", "--alt-name", "all", "--alt-name", "b=fd00::9"]);
    let renew = |flags: &[&str]| {
        let summary = workspace.json(&[&["certs", "--hosts", "a,b"], flags].concat());
        [0, 1].map(|index| {
            serde_json::from_value::<Vec<String>>(summary["hosts"][index]["names"].clone()).unwrap().join(" ")
        })
    };
    let names = ["a all localhost 127.0.0.1 ::1", "b all fd00::9 localhost 127.0.0.1 ::1"];
    assert_eq!(renew(&[]), names);
    fs::remove_dir_all(workspace.path("ca")).unwrap();
    assert_eq!(renew(&[]), names);
    assert_eq!(renew(&["--drop-name", "a=all"]), ["a localhost 127.0.0.1 ::1", names[1]]);
    workspace.assert_refused(&["certs", "--hosts", "a", "--drop-name", "b=all"], "not in --hosts");
}

#[test]
fn new_servers_use_the_latest_reply_forms() {
    let workspace = Workspace::new();
    workspace.succeed(&["init", "--hosts", HOSTS]);
    assert!(workspace.read("fd00::3/server-6379.conf").contains("\nredis-compatibility latest\n"));
}

#[test]
fn host_commands_refuse_invalid_input_before_they_connect() {
    let workspace = Workspace::new();
    for (line, reason) in [
        ("add localhost", "loopback"),
        ("replace a ca", "reserved"),
        ("add ../a", "expected a host name"),
        ("add a --zone a/b", "such as eu-west-1a"),
        ("add a --witness --groups g", "cannot be used with"),
        ("add a", "name that folder with --dir"),
        ("remove a", "name that folder with --dir"),
    ] {
        let line = format!("host {line} --config-dir absent");
        workspace.assert_refused(&Vec::from_iter(line.split(' ')), reason);
    }
}

#[test]
fn certs_creates_a_ca_but_never_replaces_a_damaged_one() {
    let (workspace, other) = (Workspace::new(), Workspace::new());
    let args = ["certs", "--hosts", HOSTS];
    assert_eq!(workspace.json(&args)["ca_created"], true);
    assert!(other.succeed(&args).contains("vedette-fleet/db2.example/tls"));
    fs::write(workspace.path("ca/ca.key"), other.read("ca/ca.key")).unwrap();
    workspace.assert_refused(&args, "is not the certificate");
    fs::write(workspace.path("ca/ca.key"), "damaged").unwrap();
    workspace.assert_refused(&args, "is not a PKCS #8 key");
    fs::remove_file(workspace.path("ca/ca.key")).unwrap();
    workspace.assert_refused(&args, "ca.key is missing");
}

#[test]
fn certs_prints_only_the_step_that_applies() {
    let (workspace, later) = (Workspace::new(), Workspace::new());
    let assert_step = |workspace: &Workspace, step: &str| {
        let output = workspace.succeed(&["certs", "--hosts", HOSTS]);
        assert!(output.contains(step), "{output}");
        assert_eq!(
            output.matches("vedette rotate").count(),
            usize::from(step.starts_with("rotate")),
            "{output}"
        );
    };
    assert_step(&workspace, "rotate tls add");
    assert_step(&workspace, "rotate certificate");

    // After a disaster, the old CA signs the certificates of a new installation.
    later.succeed(&["init", "--hosts", HOSTS, "--tls"]);
    for name in ["ca/ca.crt", "ca/ca.key"] {
        fs::write(later.path(name), workspace.read(name)).unwrap();
    }
    assert_step(&later, "install script");

    fs::remove_dir_all(workspace.path("ca")).unwrap();
    assert_step(&workspace, "rotate ca add");
}

#[test]
fn durability_is_set_on_the_group_or_on_the_cluster() {
    use vedette::base::model::durability::{Durability, WhenDegraded};

    let workspace = Workspace::new();
    workspace.assert_refused(&["init", "--hosts", HOSTS, "--durability", "strong"], "sync-disk");
    let output = workspace.succeed(&["init", "--hosts", HOSTS, "--durability", "sync-disk"]);
    assert!(output.contains("Every acknowledged write survives a failover and a power cut"), "{output}");
    assert_eq!(workspace.sentinel("10.0.0.1", 1).masters[0].durability, Durability::SyncDisk);

    let workspace = Workspace::new();
    let flags = ["--shards", "2", "--durability", "sync", "--when-degraded", "continue"];
    assert_eq!(workspace.json(&[&["init", "--hosts", HOSTS], &flags[..]].concat())["durability"], "sync");
    let cluster = workspace.sentinel("10.0.0.1", 1).clusters.remove(0);
    assert_eq!((cluster.durability, cluster.when_degraded), (Durability::Sync, WhenDegraded::Continue));
}

#[test]
fn every_host_gets_an_archiver_and_only_its_credentials_file_has_the_keys() {
    let workspace = Workspace::new();
    let recipient = age::pq::Identity::generate().to_public().to_string();
    let keys = workspace.0.path().join("keys");
    fs::write(&keys, "# test\nexport AWS_ACCESS_KEY_ID=id\r\nAWS_SECRET_ACCESS_KEY=\"hidden/$+\"\n").unwrap();
    let line = format!(
        "init --hosts {HOSTS} --shards 2 --archive s3://b/p/ --archive-credentials keys --archive-encrypt-to {recipient}"
    );
    assert!(!workspace.succeed(&Vec::from_iter(line.split(' '))).contains("hidden/"));
    for (id, host) in (1..).zip(HOSTS.split(',')) {
        let read = |name: &str| workspace.read(&format!("{host}/{name}"));
        assert_eq!(workspace.sentinel(host, id).expect_archives, ["mycluster"]);
        assert!(read("install").contains(" vedette-archive@mycluster'"));
        assert!(read("archive-mycluster.env").contains("\nARCHIVE_URL=s3://b/p\n"));
        assert!(read("archive-mycluster.env").ends_with(&format!("=\"--encrypt-to {recipient}\"\n")));
        assert!(
            read("secrets/archive.credentials").ends_with("_ID='id'\nAWS_SECRET_ACCESS_KEY='hidden/$+'\n")
        );
    }
    for (path, text) in workspace.files() {
        assert_eq!(
            text.contains("hidden/"),
            path == keys || path.ends_with("archive.credentials"),
            "{path:?}"
        );
    }
}

#[test]
fn only_servers_with_an_archive_get_a_larger_backlog() {
    for (flags, is_larger) in [("", false), (" --archive s3://b/p", true)] {
        let workspace = Workspace::new();
        let line = format!("init --hosts {HOSTS}{flags}");
        workspace.succeed(&Vec::from_iter(line.split(' ')));
        for host in HOSTS.split(',') {
            let text = workspace.read(&format!("{host}/server-6379.conf"));
            assert_eq!(text.contains("\nrepl-backlog-size 32mb\n"), is_larger, "{text}");
        }
    }
}

#[test]
fn an_archive_that_could_not_work_is_refused() {
    let workspace = Workspace::new();
    fs::write(workspace.0.path().join("profile"), "\n[default]\n").unwrap();
    for (flags, reason) in [
        ("mnt/archive", "expected s3://"),
        ("/tmp/archive", "cannot use /tmp"),
        ("s3://id:key@b", "expected s3://"),
        ("file:///", "expected s3://"),
        ("file:///mnt/../tmp", "expected s3://"),
        ("file:///tmp/archive", "cannot use /tmp"),
        ("file:///mnt/a --archive-credentials profile", "s3:// only"),
        ("s3://b --archive-credentials profile", "profile: line 2"),
        ("s3://b --archive-credentials absent", "cannot read absent"),
        ("s3://b --archive-encrypt-to age1x", "public key"),
    ] {
        let line = format!("init --hosts {HOSTS} --archive {flags}");
        workspace.assert_refused(&Vec::from_iter(line.split(' ')), reason);
    }
}

#[test]
fn every_host_gets_a_proxy_whose_password_is_only_in_its_own_file() {
    let workspace = Workspace::new();
    let summary = workspace.json(&["init", "--hosts", HOSTS, "--shards", "64", "--proxy"]);
    let last = &summary["hosts"][2];
    assert_eq!(last["proxy"], "[fd00::3]:6378");
    assert!(last["units"].to_string().contains("vedette-proxy@mycluster"));
    let ports = last["ports"].as_array().unwrap().iter().map(Value::as_u64);
    assert_eq!(std::collections::BTreeSet::from_iter(ports).len(), 64 + 4);
    assert!(workspace.read("fd00::3/proxy-mycluster.env").contains("\nVEDETTE_PROXY_LISTEN=[::]:6378\n"));
    assert_eq!(workspace.sentinel("fd00::3", 3).users.len(), 2);
    let password = workspace.read("10.0.0.1/proxy.pass");
    for (path, text) in workspace.files() {
        assert_eq!(text.contains(password.trim()), path.ends_with("proxy.pass"), "{path:?}");
    }
}

fn words(line: &str) -> Vec<&str> {
    line.split_whitespace().collect()
}

#[test]
fn a_witness_votes_and_runs_nothing_else() {
    let workspace = Workspace::new();
    let line = "init --hosts a,b --witness w --durability sync --tls --proxy --archive s3://b/p";
    let output = workspace.succeed(&words(line));
    assert!(
        output.contains("w: 26379, 26380 (witness)\n") && output.contains(" a:6378, b:6378\n"),
        "{output}"
    );
    assert!(output.contains("when-degraded"), "{output}");
    assert!(workspace.read("w/sentinel-3.yaml").contains("durability: sync\n"));
    assert_eq!(workspace.sentinel("w", 3).peers.len(), 3);
    assert!(workspace.read("w/install").contains("units <<< 'vedette-sentinel@3'\n"));
    assert!(workspace.path("w/tls/host.key").exists());
    for name in ["server-6379.conf", "proxy.pass", "proxy-mymaster.env", "secrets/archive.credentials"] {
        assert!(
            workspace.path("a").join(name).exists() && !workspace.path("w").join(name).exists(),
            "{name}"
        );
    }
}

#[test]
fn every_shard_spans_two_sites_and_the_standby_zone() {
    let workspace = Workspace::new();
    let summary = workspace.json(&words(
        "init --shards 4 --durability sync --hosts s1,s2,s3,a1,a2,b1,b2 --witness w --standby-zone 1 \
         --zone a1=a,a2=a,b1=b,b2=b,w=no --zone s1=1,s2=1,s3=1",
    ));
    assert!(summary["forecast"].as_str().unwrap().contains("any one host or zone"), "{summary}");
    for (id, host) in (1..).zip(summary["hosts"].as_array().unwrap()) {
        let name = host["host"].as_str().unwrap();
        assert_eq!(host["voter"], !name.starts_with('s'));
        assert_eq!(workspace.read(&format!("{name}/cli.yaml")).matches(":26379").count(), 8);
        let config = workspace.sentinel(name, id);
        assert_eq!(config.availability_zone.as_deref(), host["zone"].as_str());
        assert_eq!(config.peers.len(), 8);
        for (group, master) in config.masters.iter().zip(["a1", "b1", "a2", "b2"]) {
            assert_eq!((group.address.host.as_str(), group.replicas.len()), (master, 6));
            assert_eq!((group.quorum, group.standby_zone.as_deref()), (3, Some("1")));
        }
    }
    assert!(workspace.read("b2/server-6382.conf").contains("\navailability-zone b\n"));
}

#[test]
fn a_zone_that_a_failover_would_make_critical_is_named() {
    let line = "init --hosts a,b,c,d,e --witness w --zone a=x,b=x,c=y,d=y,e=y,w=z";
    assert!(Workspace::new().succeed(&words(line)).contains("The zone y has most servers"));
    assert!(!Workspace::new().succeed(&words(&format!("{line} --shards 3"))).contains("most servers"));
}

#[test]
fn an_impossible_layout_is_refused_with_a_working_one() {
    let workspace = Workspace::new();
    for (line, advice) in [
        ("a,b", "--witness HOST"),
        ("a --witness v,w", "--hosts a,HOST --witness v"),
        ("a,b,c --witness c", "remove it from --hosts"),
        ("a,b --witness w,w", "--witness lists w twice"),
        ("a,b,c --zone x", "HOST=ZONE"),
        ("a,b,c --zone a=", "such as eu-west-1a"),
        ("a,b,c --zone d=x", "hosts: a, b, c"),
        ("a,b,c --zone a=x,a=y", "one zone"),
        ("a,b --witness w --zone a=x,b=y", "add --zone w=ZONE"),
        ("a,b,c --standby-zone x", "add --zone a=ZONE,b=ZONE,c=ZONE"),
        ("a,b,c --zone a=x,b=x,c=y --standby-zone z", "zones: x, y"),
        ("a,b,c --zone a=x,b=x,c=y --standby-zone y", "3 hosts, or 2 and a --witness"),
        ("a,b,c --witness w --zone a=x,b=x,c=x,w=y --standby-zone y", "move w from --witness"),
    ] {
        workspace.assert_refused(&words(&format!("init --hosts {line}")), advice);
    }
}
