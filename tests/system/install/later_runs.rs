//! Given passwords, and `vedette init` on the folder of an earlier run.

use super::{Workspace, words};
use serde_yaml::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::process::Command;

/// Every option that a later run can change, with each kind of value.
const OPTIONS: [&str; 7] = [
    "",
    "--maxmemory 2gb --open-lookups",
    "--maxmemory 1500mb --proxy",
    "--durability sync --when-degraded continue",
    "--durability sync-disk --archive s3://b/p --archive-credentials keys",
    "--archive /mnt/a --proxy",
    "--archive /mnt/b",
];
const SECRETS: [(&str, &str); 6] = [
    ("data-password", "data.pass"),
    ("sentinel-password", "sentinel.pass"),
    ("sentinel-app-password", "sentinel-app.pass"),
    ("http-admin-password", "http-admin.pass"),
    ("http-metrics-password", "http-metrics.pass"),
    ("cluster-secret", "cluster.secret"),
];

impl Workspace {
    fn with_keys() -> Self {
        let workspace = Workspace::new();
        workspace.give("keys", "AWS_SECRET_ACCESS_KEY=hidden\n");
        workspace
    }

    fn give(&self, name: &str, text: &str) {
        fs::write(self.0.path().join(name), text).unwrap();
    }

    #[track_caller]
    fn init(&self, options: &str) -> String {
        self.succeed(&words(&format!("init {options}")))
    }

    #[track_caller]
    fn assert_unchanged_by(&self, options: &str) {
        let before = self.files();
        let summary = self.json(&words(&format!("init {options}")));
        assert!(summary["changed"] == false && self.files() == before, "{options}: {summary}");
    }

    #[track_caller]
    fn edit(&self, name: &str, old: &str, new: &str) {
        let text = self.read(name);
        assert!(text.contains(old), "{text}");
        fs::write(self.path(name), text.replace(old, new)).unwrap();
    }

    /// Copies the folder of the host `a` to `etc/vedette`, as its first `install` does.
    fn install(&self) {
        let script = "mkdir -p etc/systemd; cp -r vedette-fleet/a etc/vedette; mv etc/vedette/systemd etc/systemd/system";
        assert!(
            Command::new("sh").args(["-ec", script]).current_dir(self.0.path()).status().unwrap().success()
        );
    }

    fn apply(&self) -> String {
        self.succeed(&words("init-apply vedette-fleet/a --config-dir etc/vedette"))
    }

    /// What the daemons and `install` read below `dir`, without comments, quotes, order, defaults and password hashes.
    fn settings(&self, dir: &str) -> BTreeMap<String, BTreeSet<String>> {
        let root = self.0.path().join(dir);
        let mut settings = BTreeMap::new();
        for (path, text) in self.files() {
            let Ok(name) = path.strip_prefix(&root).map(|name| name.to_str().unwrap()) else { continue };
            let mut lines = BTreeSet::new();
            if name.ends_with(".yaml") {
                flatten("", &serde_yaml::from_str(&text).unwrap(), &mut lines);
            } else if name.ends_with(".conf") || name.ends_with(".env") || name.ends_with("install") {
                lines.extend(
                    text.lines().filter(|line| !line.is_empty() && !line.starts_with('#')).map(str::to_owned),
                );
            } else {
                continue;
            }
            lines.retain(|line| {
                !line.ends_with("durability async") && !line.ends_with("when-degraded refuse")
            });
            let is_hash = |word: &&str| word.starts_with('#') && word.len() == 65;
            let plain =
                |line: &String| Vec::from_iter(line.split(' ').filter(|word| !is_hash(word))).join(" ");
            settings.insert(name.to_owned(), lines.iter().map(|line| plain(line).replace('"', "")).collect());
        }
        settings
    }
}

fn flatten(path: &str, value: &Value, lines: &mut BTreeSet<String>) {
    match value {
        Value::Mapping(map) => {
            map.iter()
                .for_each(|(key, value)| flatten(&format!("{path}.{}", key.as_str().unwrap()), value, lines));
        }
        Value::Sequence(items) => {
            items.iter().zip(0..).for_each(|(item, index)| flatten(&format!("{path}[{index}]"), item, lines));
        }
        Value::String(text) => _ = lines.insert(format!("{path} {text}")),
        other => _ = lines.insert(format!("{path} {other:?}")),
    }
}

#[test]
fn other_options_give_the_settings_of_a_first_run_and_keep_every_secret() {
    for layout in ["--hosts a,b --witness w --tls", "--hosts a,b,c --shards 2"] {
        let fresh = OPTIONS.map(|options| {
            let workspace = Workspace::with_keys();
            workspace.init(&format!("{layout} {options}"));
            workspace.settings("vedette-fleet")
        });
        for (first, (second, wanted)) in
            OPTIONS.iter().flat_map(|it| OPTIONS.iter().zip(&fresh).map(move |to| (it, to)))
        {
            let workspace = Workspace::with_keys();
            workspace.init(&format!("{layout} {first}"));
            let (before, users) = (workspace.files(), workspace.sentinel("a", 1).users);
            let output = workspace.init(&format!("{layout} {second}"));
            assert_eq!(output.starts_with("Nothing changed"), first == second, "{output}");
            assert_eq!(
                workspace.settings("vedette-fleet"),
                *wanted,
                "{layout}: from '{first}' to '{second}'"
            );
            assert_eq!(workspace.sentinel("a", 1).users[0].0, users[0].0);
            let after = workspace.files();
            for (path, text) in before {
                let extension = path.extension().unwrap_or_default().to_str().unwrap();
                if ["pass", "secret", "key", "crt", "credentials"].contains(&extension) {
                    assert!(after[&path] == text && !output.contains(text.trim()), "{path:?}");
                }
            }
            workspace.assert_unchanged_by(&format!("{layout} {second}"));
        }
    }
}

#[test]
fn a_host_without_a_server_is_not_taken_for_a_witness() {
    let (workspace, line) = (Workspace::new(), "--hosts a,b,c,d --shards 1");
    workspace.init(line);
    workspace.assert_unchanged_by(line);
}

#[test]
fn a_dry_run_shows_the_changes_and_writes_nothing() {
    let workspace = Workspace::new();
    assert!(
        workspace.init("--hosts a,b,c --dry-run").starts_with("Would write") && workspace.files().is_empty()
    );
    assert_eq!(workspace.json(&words("init --hosts a,b,c --maxmemory 1gb"))["changed"], true);
    workspace.assert_unchanged_by("--hosts c,a,b --maxmemory 1024MB");
    let before = workspace.files();
    let output = workspace.init("--hosts a,b,c --maxmemory 2gb --dry-run");
    assert!(
        output.contains("  b/server-6379.conf: maxmemory 1gb -> 2gb\n") && workspace.files() == before,
        "{output}"
    );
    let summary = workspace.json(&words("init --hosts a,b,c --maxmemory 2gb"));
    assert!(
        summary["changed"] == true && summary["hosts"][2]["changes"][0]["key"] == "maxmemory",
        "{summary}"
    );
}

#[test]
fn given_secrets_are_used_and_replaced_only_on_request() {
    let (workspace, mut all) = (Workspace::new(), "--hosts a,b,c".to_owned());
    for (option, _) in SECRETS {
        workspace.give(option, &format!("the first {option}\r\n"));
        all += &format!(" --{option}-file {option}");
    }
    assert!(!workspace.init(&all).contains("the first"));
    workspace.assert_unchanged_by(&all);
    workspace.assert_unchanged_by("--hosts a,b,c");
    for (option, file) in SECRETS {
        assert_eq!(workspace.read(&format!("c/secrets/{file}")), format!("the first {option}\n"));
        workspace.give(option, &format!("the second {option}"));
        workspace.assert_refused(&words(&format!("init {all}")), &format!("--{option}-file differs"));
        assert!(!workspace.init(&format!("{all} --update-secrets")).contains("the second"));
        assert_eq!(workspace.read(&format!("c/secrets/{file}")), format!("the second {option}\n"));
    }
    let fresh = Workspace::new();
    fresh.give("app", "the second sentinel-app-password");
    fresh.init("--hosts a,b,c --sentinel-app-password-file app");
    assert_eq!(workspace.read("c/sentinel-3.yaml"), fresh.read("c/sentinel-3.yaml"));
}

#[test]
fn keys_of_an_archive_are_replaced_only_on_request() {
    let (workspace, line) = (Workspace::with_keys(), "--hosts a,b,c --archive s3://b/p");
    workspace.init(line);
    workspace.init(&format!("{line} --archive-credentials keys"));
    workspace.assert_unchanged_by(line);
    workspace.give("keys", "AWS_SECRET_ACCESS_KEY=other\n");
    workspace.assert_refused(&words(&format!("init {line} --archive-credentials keys")), "--update-secrets");
    workspace.init(&format!("{line} --archive-credentials keys --update-secrets"));
    assert!(workspace.read("b/secrets/archive.credentials").ends_with("='other'\n"));
}

#[test]
fn unsuitable_secrets_are_refused() {
    let workspace = Workspace::new();
    for (name, text) in [("short", "hidden"), ("empty", "\n"), ("lines", "hidden\ntoo\n")] {
        workspace.give(name, text);
    }
    for (options, reason) in [
        ("--data-password-file absent", "--data-password-file: cannot read absent"),
        ("--data-password-file empty", "must hold one line"),
        ("--sentinel-password-file lines", "must hold one line"),
        ("--cluster-secret-file short", "16"),
        ("--sentinel-password-file short --sentinel-app-password-file short", "the same password"),
        ("--http-admin-password-file short --http-metrics-password-file short", "the same password"),
    ] {
        workspace.assert_refused(&words(&format!("init --hosts a,b,c {options}")), reason);
    }
}

#[test]
fn another_layout_is_refused_with_the_command_that_changes_it() {
    let workspace = Workspace::new();
    workspace.init("--hosts a,b,c --witness w --shards 2 --tls");
    for (options, remedy) in [
        (
            "a,b,d --witness w --shards 2 --tls",
            "no folder for d. To change the hosts of a running fleet, use `vedette host`",
        ),
        ("a,b,c,w --shards 2 --tls", "w is a witness"),
        ("a,b --witness c,w --shards 2 --tls", "c is no witness"),
        ("a,b,c --witness w --shards 2 --tls --zone a=x,b=y,c=z,w=z", "a has no zone"),
        ("a,b,c --witness w --shards 3 --tls", "`vedette cluster`"),
        ("a,b,c --witness w --tls", "has no group mymaster"),
        ("a,b,c --witness w --shards 2 --tls --name other", "has no cluster other"),
        ("a,b,c --witness w --shards 2", "Add --tls"),
    ] {
        workspace.assert_refused(&words(&format!("init --hosts {options}")), remedy);
    }
}

#[test]
fn certificates_are_kept_and_tls_follows_a_rotation() {
    let (workspace, fresh, line) = (Workspace::new(), Workspace::new(), "--hosts a,b,c --proxy --tls");
    workspace.init("--hosts a,b,c --proxy");
    workspace.assert_refused(&words(&format!("init {line}")), "vedette rotate tls");
    workspace.install();
    workspace.succeed(&words("certs --hosts a,b,c"));
    workspace.assert_unchanged_by("--hosts a,b,c --proxy");
    workspace.init(line);
    fresh.init(line);
    assert_eq!(workspace.settings("vedette-fleet"), fresh.settings("vedette-fleet"));
    workspace.assert_refused(
        &words("init-apply vedette-fleet/a --config-dir etc/vedette"),
        "vedette rotate tls add",
    );

    fs::remove_dir_all(workspace.path("ca")).unwrap();
    workspace.succeed(&words("certs --hosts a,b,c"));
    workspace.assert_unchanged_by(&format!("{line} --alt-name b=db"));
    let warning = workspace.run(&words(&format!("init {line} --alt-name b=db"))).stderr;
    assert!(String::from_utf8(warning).unwrap().contains("vedette certs --hosts b --alt-name db"));
}

#[test]
fn files_without_a_record_lose_nothing() {
    let (workspace, line) = (Workspace::new(), "--hosts a,b,c --proxy --durability sync --archive /mnt/a");
    workspace.init(line);
    let wanted = workspace.settings("vedette-fleet");
    for later in [line, "--hosts a,b,c"] {
        for host in ["a", "b", "c"] {
            fs::remove_file(workspace.path(&format!("{host}/init-options.json"))).unwrap();
        }
        workspace.init(later);
        assert_eq!(workspace.settings("vedette-fleet"), wanted, "{later}");
    }
}

#[test]
fn an_installed_host_gets_changed_options_and_keeps_its_edits() {
    let [old, new] = [(); 2].map(|()| age::pq::Identity::generate().to_public().to_string());
    let workspace = Workspace::new();
    workspace.init(&format!("--hosts a,b,c --maxmemory 1gb --archive /mnt/a --archive-encrypt-to {old}"));
    workspace.install();
    let [server, sentinel, archiver, other] =
        ["server-6379.conf", "sentinel-1.yaml", "archive-mymaster.env", "server-6380.conf"]
            .map(|name| format!("../etc/vedette/{name}"));
    workspace.edit(&server, "maxmemory 1gb", "maxmemory 3gb\nreplica-priority 7");
    workspace.edit(&sentinel, "milliseconds: 5000", "milliseconds: 3000");
    workspace.edit(&sentinel, "app on #", &format!("app on #{} #", "0".repeat(64)));
    workspace.edit(&archiver, "OPTIONS=\"", "OPTIONS=\"--retain 9d ");
    fs::copy(workspace.path(&server), workspace.path(&other)).unwrap();
    let before = workspace.files();
    assert!(workspace.apply().is_empty() && workspace.files() == before);

    let options = "--maxmemory 2gb --proxy --durability sync --archive s3://b/p";
    workspace.init(&format!("--hosts a,b,c {options} --archive-encrypt-to {new}"));
    let output = workspace.apply();
    for part in
        ["server-6379.conf: maxmemory 3gb -> 2gb\n", "vedette config apply", "restart vedette-server@6379\n"]
    {
        assert!(output.contains(part), "{output}");
    }
    assert!(workspace.read(&server).contains("\nmaxmemory 2gb\nreplica-priority 7\n"));
    assert!(workspace.read(&other).contains("\nmaxmemory 3gb\n"));
    let text = workspace.read(&sentinel);
    for part in [
        "milliseconds: 3000\n",
        "app on #0000",
        "vedette-proxy on #",
        "durability: sync\n",
        "# The shorter wait",
    ] {
        assert!(text.contains(part), "{text}");
    }
    assert!(workspace.read(&archiver).ends_with(&format!("=\"--retain 9d --encrypt-to {new}\"\n")));
    assert!(
        !workspace.path("../etc/systemd/system/vedette-archive@mymaster.service.d/directory.conf").exists()
    );
}
