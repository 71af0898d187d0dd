//! Tests for valid and invalid `sentinel.yaml` files.

use super::*;
use crate::base::config::validate::warnings;

const MINIMAL: &str = "
id: 1
dir: /var/lib/vedette/sentinel-1
peers:
  - { id: 1, address: \"127.0.0.1:26379\" }
  - { id: 2, address: \"127.0.0.1:26479\" }
  - { id: 3, address: \"127.0.0.1:26579\" }
masters:
  - name: mymaster
    address: 127.0.0.1:6379
";

/// The annotated file of release 0.3.0, which has all keys of that release: as shipped, and with its
/// commented-out examples enabled.
fn annotated() -> (String, String) {
    let shipped = include_str!("../../../tests/released/5c745eb9/sentinel.yaml").to_owned();
    let all_on = shipped
        .lines()
        .filter(|line| !line.ends_with(": []"))
        .map(|line| match line.trim_start().strip_prefix('#') {
            Some(setting) if setting.starts_with(|c: char| c.is_ascii_lowercase() || c == ' ') => {
                let indent = &line[..line.len() - line.trim_start().len()];
                // Prose is "# Text"; inside the webhooks block "#  - name" is a setting.
                if setting.starts_with(' ') && !setting.starts_with("  ") {
                    line.to_owned()
                } else {
                    format!("{indent}{setting}")
                }
            }
            _ => line.to_owned(),
        })
        .collect::<Vec<_>>()
        .join("\n");
    (shipped, all_on)
}

#[test]
fn the_annotated_file_of_the_last_release_shows_the_defaults_and_accepts_every_key() {
    let (shipped, all_on) = annotated();
    // Its `http-view: anybody` is the default only without HTTP users.
    assert_eq!(SentinelConfig { http_view: None, ..parse(&shipped).unwrap() }, parse(MINIMAL).unwrap());
    let config = parse(&all_on).unwrap();
    assert!(config.http.is_some() && config.requirepass_file.is_some());
    assert!(config.cluster_secret_file.is_some());
    assert!(config.masters[0].auth_user.is_some() && config.masters[0].auth_pass_file.is_some());
}

#[test]
fn the_shipped_file_has_a_fleet_a_webhook_and_a_drill() {
    let config = parse(include_str!("../../../sentinel.yaml")).unwrap();
    assert_eq!(warnings(&config), Vec::<String>::new());
    assert_eq!(config.webhooks.len(), 1);
    // By default, only this scenario can run on servers of other hosts, and on stock servers.
    assert_eq!(Vec::from_iter(config.drills.iter().map(|drill| drill.scenario.as_str())), ["planned"]);
    let fleet = SentinelConfig { http: None, webhooks: Vec::new(), drills: Vec::new(), ..config };
    assert_eq!(fleet, parse(MINIMAL).unwrap());
}

#[test]
fn examples_of_the_reference_pages_are_valid() {
    for page in [
        include_str!("../../../docs/reference/configuration.md"),
        include_str!("../../../docs/reference/webhooks.md"),
    ] {
        let examples =
            Vec::from_iter(page.split("```yaml\n").skip(1).filter_map(|rest| rest.split("```").next()));
        assert!(!examples.is_empty());
        for example in examples {
            assert_eq!(parse(&format!("{MINIMAL}{example}")).err(), None, "{example}");
        }
    }
}

#[test]
fn cluster_errors_name_the_place_and_the_remedy() {
    let with = |clusters: &str| parse(&format!("{MINIMAL}clusters: [{clusters}]\n"));
    let config = with("{ name: c, shards: [mymaster], move-rate: 8mb }").unwrap();
    assert_eq!(config.clusters[0].move_rate, 8 << 20);
    for (clusters, key, part) in [
        ("{ name: c, shards: [] }", "clusters[0].shards", "list at least one group"),
        ("{ name: c/d, shards: [mymaster] }", "clusters[0].name", "not a valid name"),
        ("{ name: c, shards: [mymaster, other] }", "clusters[0].shards[1]", "add it there"),
        (
            "{ name: c, shards: [mymaster] }, { name: d, shards: [mymaster] }",
            "clusters[1].shards[0]",
            "already a shard of 'c'",
        ),
        ("{ name: c, shards: [mymaster], move-rate: -1 }", "clusters[0].move-rate", "bytes per second"),
        ("{ name: c, shards: [mymaster], rebalance: often }", "clusters[0].rebalance", "`auto` or `manual`"),
    ] {
        let error = with(clusters).unwrap_err().remove(0);
        assert!(error.key == key && error.message.contains(part) && error.at.is_some(), "{error}");
    }
}

#[test]
fn parse_errors_report_their_position() {
    for (text, at, part) in [
        ("id: 1\nprot: 3\n", (2, 1), "unknown field `prot`; did you mean `port`?"),
        ("id: 1\ndown-after-milliseconds: 3\n", (2, 1), "check its indentation"),
        ("id: 1\ndir: /x\npeers: []\nmasters:\n  - nam: x\n", (5, 5), "unknown field `nam`"),
        (
            "id: 1\ndir: /x\npeers:\n  - { id: 1, address: here }\n",
            (4, 14),
            "peers[0].address: expected host:port",
        ),
        (
            "id: 1\ndir: /x\npeers: []\nmasters:\n  - name: m\n    address: 127.0.0.1:1\n    replicas: [here]\n",
            (7, 16),
            "masters[0].replicas[0]: expected host:port",
        ),
        (
            "id: 1\ndir: /x\npeers: []\nprotected-mode: perhaps\n",
            (4, 1),
            "protected-mode: expected yes or no",
        ),
        ("id: 1\ndir: /x\nprotected-mode: [yes]\n", (3, 1), "protected-mode: expected yes or no"),
        ("id: 1\ndir: /x\nhttp: 26380\n", (3, 1), "http: expected host:port"),
        ("id: 1\nport: 1\ndir: /x\nport: 2\n", (4, 1), "port: duplicate key, first set on line 2"),
        ("id: one\ndir: /x\n", (1, 1), "id: invalid type: string \"one\", expected a whole number"),
        ("id: 1\ndir: /x\nport: 70000\n", (3, 1), "expected a port, 0 to 65535"),
        (
            "dir: /x\nmasters:\n  - name: m\n    address: h:1\n    down-after-milliseconds: 5s\n",
            (5, 5),
            "masters[0].down-after-milliseconds: invalid type: string \"5s\", expected a whole number of milliseconds",
        ),
        ("dir: /x\nmasters:\n  - name: m\n", (3, 5), "masters[0]: missing field `address`"),
        ("id: 1\ndir: 'x\n", (3, 1), "unexpected end of stream"),
    ] {
        let errors = parse(text).unwrap_err();
        assert!(errors[0].to_string().contains(part), "{text}: {}", errors[0]);
        assert_eq!(errors[0].at, Some(at), "{text}: {}", errors[0]);
        assert_eq!(errors[0].to_string().matches(" column ").count(), 1, "{}", errors[0]);
    }
    assert!(parse("dir: /x\n").unwrap_err()[0].message.contains("missing field `id`"));
    assert!(parse("").is_err());
    let oversized = " ".repeat(crate::base::config::limits::FILE_BYTES_MAX + 1);
    assert!(parse(&oversized).unwrap_err()[0].message.contains("limit of 4 MiB"));
}

/// All errors are reported, without follow-on errors caused by earlier ones.
#[test]
fn all_errors_are_reported_at_once() {
    let text = "id: one\ndir: /x\nprotected-mode: ja\ncolour: red\nhttp: 26380\npeers:\n\
                \x20 - { id: 1, address: here }\n  - { id: x, address: \"h:1\" }\nport: 1\n\
                masters:\n  - { name: m, address: \"h:1\", quorum: many, mode: fast }\nport: 2\n";
    let errors = parse(text).unwrap_err();
    let mut reported: Vec<(usize, &str)> =
        errors.iter().map(|error| (error.at.unwrap().0, error.key.as_str())).collect();
    reported.sort_unstable();
    let wanted = [
        (1, "id"),
        (3, "protected-mode"),
        (4, ""),
        (5, "http"),
        (7, "peers[0].address"),
        (8, "peers[1].id"),
        (11, "masters[0].mode"),
        (11, "masters[0].quorum"),
        (12, "port"),
    ];
    assert_eq!(reported, wanted, "{errors:#?}");
}

/// The error for a misnamed sentinel.conf must not echo the file, which may contain passwords.
#[test]
fn error_for_wrong_file_type_does_not_echo_content() {
    let text = "port 26379\nsentinel monitor m 127.0.0.1 6379 2\nsentinel down-after-milliseconds m 5000\n\
                sentinel auth-pass m hunter2\nsentinel failover-timeout m 60000\n";
    let message = parse(text).unwrap_err()[0].to_string();
    assert!(
        message.len() < 200 && !message.contains("hunter2") && message.contains("sentinel.yaml"),
        "{message}"
    );
}

#[test]
fn each_rule_names_its_key_and_remedy() {
    // Each case: an edit to a valid file, the key in error, and part of the expected message.
    let webhook = "webhooks:\n  - { name: ops, url: \"https://ops.example/hook\" }\n";
    let good = format!("{MINIMAL}{webhook}");
    assert!(parse(&good).is_ok());
    let cases: &[(&str, &str, &str, &str)] = &[
        ("id: 1\ndir", "id: 0\ndir", "id", "starting from 1"),
        ("id: 1\ndir", "id: 9\ndir", "peers", "add it"),
        ("id: 2,", "id: 1,", "peers[1].id", "its own"),
        ("id: 2,", "id: 0,", "peers[1].id", "from 1"),
        ("127.0.0.1:26479", "127.0.0.1:26379", "peers[1].address", "its own"),
        ("127.0.0.1:26479", "10.0.0.2:26479", "cluster-secret-file", "secret"),
        ("dir:", "port: 0\ndir:", "port", "26379"),
        ("dir:", "bind: \"\"\ndir:", "bind", "listen"),
        ("dir:", "bind: 300.1.1.1\ndir:", "bind", "'300.1.1.1' is not a valid address"),
        ("dir:", "http: 300.1.1.1:26380\ndir:", "http", "'300.1.1.1' is not a valid address"),
        ("dir:", "http: 127.0.0.1:26379\ndir:", "http", "26380"),
        ("dir: /var/lib/vedette/sentinel-1", "dir: \"\"", "dir", "directory"),
        ("name: mymaster", "name: \"my master\"", "masters[0].name", "letters"),
        (
            "address: 127.0.0.1:6379",
            "address: 127.0.0.1:6379\n    replicas: [\"127.0.0.1:6380\", \"127.0.0.1:6379\"]",
            "masters[0].replicas[1]",
            "one group",
        ),
        ("address: 127.0.0.1:6379", "address: 127.0.0.1:6379\n    quorum: 0", "masters[0].quorum", "1 or"),
        ("address: 127.0.0.1:6379", "address: 127.0.0.1:6379\n    quorum: 4", "masters[0].quorum", "lower"),
        (
            "address: 127.0.0.1:6379",
            "address: 127.0.0.1:6379\n    down-after-milliseconds: 1",
            "masters[0].down-after-milliseconds",
            "from 10",
        ),
        (
            "address: 127.0.0.1:6379",
            "address: 127.0.0.1:6379\n    failover-timeout: 1",
            "masters[0].failover-timeout",
            "from 100",
        ),
        (
            "address: 127.0.0.1:6379",
            "address: 127.0.0.1:6379\n    parallel-syncs: 0",
            "masters[0].parallel-syncs",
            "1 or more",
        ),
        (
            "address: 127.0.0.1:6379",
            "address: 127.0.0.1:6379\n    auth-user: me",
            "masters[0].auth-user",
            "auth-pass-file",
        ),
        ("webhooks:", "  - { name: mymaster, address: \"h:1\" }\nwebhooks:", "masters[1].name", "rename"),
        (
            "webhooks:",
            "  - { name: other, address: \"127.0.0.1:6379\" }\nwebhooks:",
            "masters[1].address",
            "one group",
        ),
        ("webhooks:", "webhooks:\n  - { name: ops, url: \"http://a/b\" }", "webhooks[1].name", "rename"),
        ("https://ops.example", "ftp://ops.example", "webhooks[0].url", "https://"),
        ("https://ops.example", "https://:80", "webhooks[0].url", "https://"),
        ("https://ops.example", "https://ops.example:port", "webhooks[0].url", "https://"),
        ("name: ops,", "name: ops, format: fax,", "webhooks[0].format", "generic"),
        ("name: ops,", "name: ops, events: [\"+nothing\"],", "webhooks[0].events[0]", "+switch-master"),
        ("dir:", "lease-milliseconds: 5\ndir:", "lease-milliseconds", "from 100"),
        (
            "dir:",
            "raft: { heartbeat-milliseconds: 200 }\ndir:",
            "raft.election-milliseconds-min",
            "three heartbeats",
        ),
        (
            "dir:",
            "raft: { election-milliseconds-max: 300 }\ndir:",
            "raft.election-milliseconds-max",
            "twice the minimum",
        ),
    ];
    for (from, to, key, remedy) in cases {
        assert!(good.contains(from), "{from}");
        let text = good.replacen(from, to, 1);
        let errors = parse(&text).expect_err(to);
        assert_eq!(errors.len(), 1, "{to}: {errors:?}");
        assert_eq!(errors[0].key, *key, "{to}: {}", errors[0]);
        // The error has a line number if the file contains the key.
        let last = key.rsplit('.').next().unwrap().split('[').next().unwrap();
        let line = errors[0].at.map(|(line, _)| text.lines().nth(line - 1).unwrap());
        assert!(line.is_none_or(|line| line.contains(last)), "{to}: {}", errors[0]);
        assert_eq!(line.is_some(), text.contains(&format!("{last}:")), "{to}: {}", errors[0]);
        assert!(errors[0].message.contains(remedy), "{to}: {}", errors[0]);
    }
}

#[test]
fn risky_fleet_settings_produce_warnings() {
    let text = MINIMAL.replace("  - { id: 3, address: \"127.0.0.1:26579\" }\n", "");
    assert!(warnings(&parse(&text).unwrap())[0].contains("odd number"));
    let text = MINIMAL.replace("dir:", "port: 7000\ndir:");
    assert!(warnings(&parse(&text).unwrap())[0].contains("port mapping"));
    // The annotated file after editing only `peers`.
    let far = MINIMAL.replace("127.0.0.1:26", "10.0.0.1:26") + "cluster-secret-file: /s\n";
    let reported = |text: &str| warnings(&parse(text).unwrap()).iter().any(|text| text.starts_with("bind: "));
    assert!(reported(&far) && !reported(MINIMAL));
    assert!(!reported(&format!("{far}bind: [127.0.0.1, 10.0.0.1]\n")));
}

#[test]
fn yes_and_true_are_both_understood() {
    for (word, value) in [("yes", true), ("true", true), ("no", false), ("false", false)] {
        let text = format!("{MINIMAL}protected-mode: {word}\n");
        assert_eq!(parse(&text).unwrap().protected_mode, value);
    }
}

#[test]
fn keys_without_effect_are_reported() {
    let text = format!(
        "{MINIMAL}webhooks:
  - {{ name: a, url: \"http://127.0.0.1:9/\", groups: [\"my*\", mymastr] }}
drills:
  - {{ name: b, group: mymaster, scenario: kill, schedule: \"0 14 * * 2\", window: \"02:00-05:00\" }}
  - {{ name: c, group: other, scenario: kill, schedule: \"0 3 * * 2\", window: \"02:00-05:00\" }}
"
    );
    let found = crate::base::config::validate::ineffective_keys(&parse(&text).unwrap());
    let keys = Vec::from_iter(found.iter().map(|finding| finding.key.as_str()));
    assert_eq!(keys, ["webhooks[0].groups[1]", "drills[0].schedule", "drills[1].group"]);
    assert!(found[0].message.contains("this file has: mymaster"), "{}", found[0].message);
}
