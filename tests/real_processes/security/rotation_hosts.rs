//! The folders of `vedette host add` while `vedette rotate` changes the fleet.

use super::rotation::{accepts, ask, await_reply, login};
use super::tls_server::hangup;
use crate::support::fleet::Daemon;
use crate::support::{DEADLINE, eventually, free_ports, vedette};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Instant;

/// No packet is sent to it.
const NEW_HOST: &str = "192.0.2.4";

/// What the checks of a new host's `install` script say.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Verdict {
    Accepted,
    Warned,
    Refused,
}
use Verdict::{Accepted, Refused, Warned};

/// A fleet of one host, whose files are in `live`.
struct Host {
    server: Daemon,
    sentinel: Daemon,
    dir: tempfile::TempDir,
}

impl Host {
    fn start(directives: &str) -> Host {
        let (dir, ports) = (tempfile::tempdir().unwrap(), free_ports(2));
        let (root, server, sentinel) = (dir.path().display(), ports[0], ports[1]);
        let secrets = format!("{root}/live/secrets");
        let server_file = format!(
            "bind 127.0.0.1\nport {server}\nsave \"\"\ndir {root}\nrequirepass-file {secrets}/data.pass\n\
             requirepass-extra-file {secrets}/data.extra\nmasterauth-file {secrets}/data.pass\n{directives}"
        );
        let sentinel_file = format!(
            "id: 1\ndir: {root}/raft\nport: {sentinel}\npeers: [{{ id: 1, address: \"127.0.0.1:{sentinel}\" }}]\n\
             cluster-secret-file: {root}/credstore/vedette.cluster-secret\nrequirepass-file: {secrets}/sentinel.pass\n\
             requirepass-extra-file: {secrets}/sentinel.extra\nauth-pass-file: {secrets}/data.pass\n\
             masters: [{{ name: m, quorum: 1, address: \"127.0.0.1:{server}\" }}]\n"
        );
        let cli_file = format!(
            "sentinels: [\"127.0.0.1:{sentinel}\"]\npassword-file: {secrets}/sentinel.pass\n\
             server-password-file: {secrets}/data.pass\n"
        );
        let server_name = format!("live/server-{server}.conf");
        for (name, text) in [
            (server_name.as_str(), server_file.as_str()),
            ("live/sentinel-1.yaml", &sentinel_file),
            ("live/cli.yaml", &cli_file),
            ("live/secrets/data.pass", "old\n"),
            ("live/secrets/data.extra", ""),
            ("live/secrets/sentinel.pass", "admin\n"),
            ("live/secrets/sentinel.extra", ""),
            ("credstore/vedette.cluster-secret", "a secret for a fleet of one host\n"),
            ("fleet/127.0.0.1/install", ""),
            ("new.pass", "new\n"),
        ] {
            write(&dir.path().join(name), text);
        }
        let start = |kind: &str, port: u16, file: &str| {
            let (args, log) =
                (vec![kind.to_owned(), format!("{root}/{file}")], dir.path().join(format!("{kind}.log")));
            let daemon = Daemon::new(kind.into(), port, vedette(), args, log).started();
            await_reply(&daemon);
            daemon
        };
        let (server, sentinel) =
            (start("server", server, &server_name), start("sentinel", sentinel, "live/sentinel-1.yaml"));
        let host = Host { server, sentinel, dir };
        host.await_server();
        host
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn run(&self, line: &str) -> (bool, String) {
        let mut command = Command::new(vedette());
        command.current_dir(self.dir.path()).env("VEDETTE_CLI_CONFIG", self.path("live/cli.yaml"));
        let output = command.args(line.split_whitespace()).output().unwrap();
        (output.status.success(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
    }

    #[track_caller]
    fn succeed(&self, line: &str) -> String {
        let (is_success, text) = self.run(line);
        assert!(is_success, "{line}: {text}\n{}", self.sentinel.log());
        text
    }

    fn await_server(&self) {
        eventually("the sentinel has reached the server", || {
            let status = serde_json::Deserializer::from_str(&self.run("status --json").1).into_iter().next();
            status
                .and_then(Result::ok)
                .is_some_and(|it: serde_json::Value| it["groups"][0]["master"]["bundled"] == true)
        });
    }

    #[track_caller]
    fn rotate(&mut self, step: &str) -> String {
        let output = self.succeed(&format!("rotate {step} --config-dir live"));
        hangup(&self.server);
        if output.contains("needs a restart") {
            self.sentinel.kill();
            self.sentinel.start();
            self.await_server();
        } else {
            hangup(&self.sentinel);
        }
        output
    }

    /// Runs `vedette host add` on a copy of the files that has the paths of an installed host, and moves the new
    /// folder to `name`.
    fn add_host(&self, name: &str) {
        for dir in ["", "secrets", "tls"] {
            for entry in fs::read_dir(self.path("live").join(dir)).into_iter().flatten().flatten() {
                let Ok(text) = fs::read_to_string(entry.path()) else { continue };
                let text = text.replace(self.path("live").to_str().unwrap(), "/etc/vedette");
                write(&self.path("installed").join(dir).join(entry.file_name()), &text);
            }
        }
        self.succeed(&format!("host add {NEW_HOST} --dir fleet --config-dir installed"));
        fs::rename(self.path("fleet").join(NEW_HOST), self.path(name)).unwrap();
        // The new host's own sentinel comes first, and does not exist.
        let own_sentinel = format!("- {NEW_HOST}:{}\n", self.sentinel.port);
        let cli_file = self.path(name).join("cli.yaml");
        let text = fs::read_to_string(&cli_file).unwrap().replace(&own_sentinel, "");
        assert!(!text.contains(&format!("{NEW_HOST}:")), "{text}");
        write(&cli_file, &text);
    }

    fn install(&self, folder: &str) -> (Verdict, String) {
        let script = fs::read_to_string(self.path(folder).join("install")).unwrap();
        let arguments = script.lines().find_map(|line| line.strip_prefix("read -ra join <<< ")).unwrap();
        let (is_success, text) = self
            .run(&format!("host join --before-start --config-dir {folder} {}", arguments.trim_matches('\'')));
        let verdict = match (is_success, text.contains("warning")) {
            (true, false) => Accepted,
            (true, true) => Warned,
            (false, _) => Refused,
        };
        (verdict, text)
    }

    /// After each step, writes the folder `NAME-NUMBER` and tries all folders from `NAME-0` on. `expected` has a row
    /// for each step, with a verdict for each folder so far. Returns the output of the last step.
    fn assert_table(&mut self, name: &str, steps: [&str; 3], expected: [&[Verdict]; 3]) -> String {
        let mut output = String::new();
        for (number, (step, row)) in (1..).zip(steps.into_iter().zip(expected)) {
            output = self.rotate(step);
            self.add_host(&format!("{name}-{number}"));
            // The daemons apply a step shortly after the signal.
            let began = Instant::now();
            loop {
                let found =
                    Vec::from_iter((0..=number).map(|folder| self.install(&format!("{name}-{folder}"))));
                if found.iter().map(|(verdict, _)| verdict).eq(row) {
                    break;
                }
                assert!(began.elapsed() < DEADLINE, "after {step}, expected {row:?}: {found:#?}");
            }
        }
        output
    }
}

fn write(path: &Path, text: &str) {
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(path, text).unwrap();
}

const AFTER_ADD: &[Verdict] = &[Accepted, Accepted];
/// The first folder lacks what the fleet uses.
const AFTER_USE: &[Verdict] = &[Warned, Accepted, Accepted];
/// Every earlier folder has something that the fleet has revoked.
const AFTER_FINISH: &[Verdict] = &[Refused, Refused, Refused, Accepted];

#[test]
fn a_folder_of_each_password_step_is_judged_at_each_later_step() {
    let mut host = Host::start("");
    for name in ["data-password", "sentinel-password"] {
        let steps = ["add new.pass", "use", "finish"].map(|step| format!("{name} {step}"));
        host.add_host(&format!("{name}-0"));
        host.assert_table(name, steps.each_ref().map(String::as_str), [AFTER_ADD, AFTER_USE, AFTER_FINISH]);
    }
}

#[test]
fn a_folder_of_each_tls_step_is_judged_at_each_later_step() {
    let mut host = Host::start("");
    host.succeed("certs --hosts 127.0.0.1 --dir fleet");
    host.add_host("tls-0");
    let steps = ["tls add fleet/127.0.0.1/tls", "tls use", "tls finish"];
    host.assert_table("tls", steps, [AFTER_ADD, AFTER_USE, AFTER_FINISH]);

    let old_ca = fs::read_to_string(host.path("fleet/ca/ca.crt")).unwrap();
    host.succeed("certs --hosts 127.0.0.1 --dir next");
    host.add_host("ca-0");
    fs::rename(host.path("fleet/ca"), host.path("old-ca")).unwrap();
    fs::rename(host.path("next/ca"), host.path("fleet/ca")).unwrap();
    // The last step takes the files of a host that has joined in between, which trusts both CAs.
    let steps = ["ca add next/127.0.0.1/tls", "ca use next/127.0.0.1/tls", "ca finish ca-2/tls"];
    let output = host.assert_table("ca", steps, [AFTER_ADD, &[Refused, Accepted, Accepted], AFTER_FINISH]);
    let trusts_old_ca = |name: &str| fs::read_to_string(host.path(name)).unwrap().contains(old_ca.trim());
    assert!(trusts_old_ca("ca-2/tls/ca.crt") && !trusts_old_ca("live/tls/ca.crt"), "{output}");
}

#[test]
fn a_user_that_no_server_has_loaded_yet_is_not_taken_for_a_revoked_one() {
    let host = Host::start("");
    let name = format!("server-{}.conf", host.server.port);
    let append = |dir: &str, line: &str| {
        let path = host.path(dir).join(&name);
        write(&path, &(fs::read_to_string(&path).unwrap() + line));
    };
    append("live", "user planned on >secret\n");
    host.add_host("folder");
    let (verdict, text) = host.install("folder");
    assert!(verdict == Warned && text.contains("accepts: planned."), "{text}");
    append("folder", "user deleted reset on \">a b\"\n");
    let (verdict, text) = host.install("folder");
    assert!(verdict == Refused && text.contains("accepts: deleted."), "{text}");
}

#[test]
fn the_data_password_is_not_used_before_the_masteruser_has_it() {
    let mut host =
        Host::start("share-users no\nmasteruser copier\nuser copier on >old +psync +replconf +ping\n");
    assert!(host.rotate("data-password add new.pass").contains("ACL SETUSER copier >PASSWORD"));
    eventually("the new password is accepted", || accepts(&host.server, "new"));
    let (is_success, text) = host.run("rotate data-password use --config-dir live --timeout 0");
    assert!(!is_success && text.contains("does not for the user copier"), "{text}");
    assert_eq!(fs::read_to_string(host.path("live/secrets/data.pass")).unwrap(), "old\n");

    assert_eq!(ask(&mut login(&host.server, "old"), "ACL SETUSER copier >new"), "OK");
    host.rotate("data-password use");
    assert!(host.rotate("data-password finish").contains("the user copier keeps the old password"));
}
