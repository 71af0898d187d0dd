//! How variables and references become settings, without starting a process.

use std::path::Path;
use vedette::base::config::environment::Environment;
use vedette::base::config::sentinel::SentinelConfig;
use vedette::base::config::server::{ConfigFile, ServerConfig};
use vedette::base::config::{Secret, agent, sentinel};

const FILE: &str = "id: 1\ndir: /d\npeers: [{ id: 1, address: \"127.0.0.1:1\" }]\n\
                    masters:\n  - name: 007\n    address: 127.0.0.1:6379\n    quorum: 1\n";

/// `variables` has one `NAME=value` per line.
fn environment(variables: &str) -> Environment {
    let pairs = variables.lines().map(|line| line.trim_start().split_once('=').unwrap());
    Environment {
        variables: pairs.map(|(name, value)| (name.to_owned(), value.replace("\\n", "\n"))).collect(),
        host_name: "sentinel-2.fleet7".to_owned(),
        path_exists: |path| path == Path::new("/old/${X}"),
    }
}

fn read(text: &str, variables: &str) -> Result<(SentinelConfig, String), String> {
    match SentinelConfig::read_in(text, &environment(variables), |_| {}) {
        Ok((config, origins)) => Ok((config, origins.warnings.join("\n"))),
        Err(errors) => Err(errors.iter().map(|error| format!("{error}\n")).collect()),
    }
}

fn server(text: &str, variables: &str, flags: &str) -> Result<ServerConfig, String> {
    let args: Vec<String> = format!("f {flags}").split_whitespace().map(str::to_owned).collect();
    let read = |path: &Path| Ok(vec![ConfigFile::new(path, text.to_owned())]);
    ServerConfig::from_sources(&args, &environment(variables), read).map_err(|error| error.to_string())
}

#[test]
fn variables_give_the_same_settings_as_a_file() {
    let file = "id: 3\ndir: /d\nbind: ['*', '-::*']\nhttp: '[::1]:80'\nprotected-mode: no\n\
        peers: [{id: 3, address: 'a:1'}, {id: 4, address: 'b:1'}]\nraft: {heartbeat-milliseconds: 50}\n\
        cluster-secret-file: 'env:VEDETTE_SENTINEL_CLUSTER_SECRET'\nusers: ['a on >x,y', 'b off']\n\
        masters: [{name: 'null', address: 'c:1', replicas: ['[::1]:2', 'd:1'], zones: {'c:1': z}, sync-quorum: 1}]\n\
        webhooks: [{name: w, url: 'https://h/', format: template, template: '{\"a\": \"é\"}', headers: {x-a: '1'}}]";
    let variables = "VEDETTE_SENTINEL_ID=ordinal
        VEDETTE_SENTINEL_DIR=/d
        VEDETTE_SENTINEL_BIND=* -::*
        VEDETTE_SENTINEL_HTTP=[::1]:80
        VEDETTE_SENTINEL_PROTECTED_MODE=no
        VEDETTE_SENTINEL_PEERS=3=a:1,4=b:1
        VEDETTE_SENTINEL_RAFT__HEARTBEAT_MILLISECONDS=50
        VEDETTE_SENTINEL_CLUSTER_SECRET=0123456789abcdef
        VEDETTE_SENTINEL_USERS=a on >x,y\\nb off
        VEDETTE_SENTINEL_MASTERS=[{name: other, address: 'c:1'}]
        VEDETTE_SENTINEL_MASTERS__0__NAME=null
        VEDETTE_SENTINEL_MASTERS__0__REPLICAS=[::1]:2,d:1
        VEDETTE_SENTINEL_MASTERS__0__ZONES={'c:1': z}
        VEDETTE_SENTINEL_MASTERS__0__SYNC_QUORUM=1
        VEDETTE_SENTINEL_WEBHOOKS__0={name: w, url: 'https://h/', format: template}
        VEDETTE_SENTINEL_WEBHOOKS__0__TEMPLATE={\"a\": \"é\"}
        VEDETTE_SENTINEL_WEBHOOKS__0__HEADERS__X_A=1";
    assert_eq!(read("", variables).unwrap(), (sentinel::parse(file).unwrap(), String::new()));
    let variables = "VEDETTE_AGENT_SENTINELS=a:1, b:1\nS=c:1";
    let (config, _) = agent::parse_in("group: m\nserver: ${S}\n", &environment(variables)).unwrap();
    assert_eq!(config, agent::parse("group: m\nserver: c:1\nsentinels: ['a:1', 'b:1']").unwrap());
}

#[test]
fn unrelated_variables_change_nothing() {
    let links = "VEDETTE_SENTINEL=10.0.0.1:26379
        VEDETTE_SENTINEL_PORT=tcp://10.0.0.1:26379
        VEDETTE_SENTINEL_TLS_PORT=tcp://10.0.0.1:26379
        VEDETTE_SENTINEL_SERVICE_HOST=10.0.0.1
        VEDETTE_SENTINEL_0_SERVICE_PORT_HTTP=26380
        VEDETTE_SENTINEL_PORT_26379_TCP_PORT=26379
        VEDETTE_SENTINEL_NAME=/app/vedette-sentinel
        VEDETTE_SENTINEL_ENV_VEDETTE_SENTINEL_ID=2";
    assert_eq!(read(FILE, links).unwrap(), (sentinel::parse(FILE).unwrap(), String::new()));
    assert_eq!(server("", &links.replace("SENTINEL", "SERVER"), ""), server("", "", ""));
    let others = "VEDETTE_SENTINEL_MASTERS__0__QUORM=9\nVEDETTE_SENTINEL_DIR=\nVEDETTE_SENTINEL_=1";
    let (config, warnings) = read(FILE, others).unwrap();
    assert_eq!(config, sentinel::parse(FILE).unwrap());
    assert!(warnings.contains("did you mean VEDETTE_SENTINEL_MASTERS__0__QUORUM?"), "{warnings}");
    assert!(warnings.contains("VEDETTE_SENTINEL_DIR is empty"), "{warnings}");
}

#[test]
fn errors_name_the_variable_and_hide_its_value() {
    for (more, variables, expected) in [
        ("", "VEDETTE_SENTINEL_PORT=canary", "port (from VEDETTE_SENTINEL_PORT): invalid type"),
        ("", "VEDETTE_SENTINEL_TLS_HTTP=canary", "(from VEDETTE_SENTINEL_TLS_HTTP): expected yes or no"),
        ("", "VEDETTE_SENTINEL_MASTERS__0__NAME=canary!", "(from VEDETTE_SENTINEL_MASTERS__0__NAME)"),
        ("", "VEDETTE_SENTINEL_MASTERS__0={name: canary", "VEDETTE_SENTINEL_MASTERS__0: not valid YAML"),
        ("", "VEDETTE_SENTINEL_MASTERS__2__NAME=canary", "__2__NAME: the list has no item 1"),
        ("", "VEDETTE_SENTINEL_MASTERS__1__NAME=canary", "set VEDETTE_SENTINEL_MASTERS__1__ADDRESS"),
        ("port: ${P}\n", "P=canary", "line 8 column 1: port (from P): "),
        ("port: ${P}\n", "P=1\\nbind: canary", "line 8 column 1: port (from P): "),
        ("port: ${P}\n", "", "line 8 column 1: port: the variable P is empty or not set"),
        ("port: ${P}\nprot: 1\n", "P=1", "line 9 column 1: unknown field `prot`"),
        ("dir: ${P}\n", "P=canary", "duplicate key, first set on line 2"),
    ] {
        let errors = read(&format!("{FILE}{more}"), variables).unwrap_err();
        assert!(errors.contains(expected) && !errors.contains("canary"), "{variables}: {errors}");
    }
    let errors = read("", "VEDETTE_SENTINEL_DIRR=/d").unwrap_err();
    assert!(errors.contains("set VEDETTE_SENTINEL_DIR") && errors.contains("did you mean"), "{errors}");
    assert!(read("", "VEDETTE_SENTINEL_DIR=/d").unwrap_err().contains("set VEDETTE_SENTINEL_ID\n"));
    let error = server("", "VEDETTE_SERVER_USER=a on \">canary", "").unwrap_err();
    assert_eq!(error, "VEDETTE_SERVER_USER: a quote is not closed");
}

#[test]
fn references_are_replaced_in_values() {
    let text = "id: ${ID}\ndir: ${D:-/d}/$${ID}/${HOST}\npeers: [{ id: \"${ID}\", address: '127.0.0.1:${P:-1}' }]\n\
                aclfile: ${A:-}\nusers: ['a on >${env:HOST}']\n# ${UNSET}\n";
    let (config, _) = read(text, "ID=7\nHOST=\"}, ${ID}\\nport: 1").unwrap();
    assert_eq!((config.id, config.peers[0].id, config.port, config.aclfile), (7, 7, 26379, None));
    assert_eq!(config.dir, Path::new("/d/${ID}/\"}, ${ID}\nport: 1"));
    assert_eq!(config.users[0].0, "a on >\"}, ${ID}\nport: 1");
}

#[test]
fn existing_files_keep_their_literal_text() {
    let text = FILE.replace("/d", "/old/${X}")
        + "    rename-commands: { CONFIG: 'c${X}' }\nusers: ['a on >${X} >$${X} >${']\nsentinel-user: a${1}$$\n\
           webhooks:\n- name: w\n  url: https://h/${UNSET}\n  format: template\n  template: '${X} ${{ 1 }}'\n  \
           headers: { x-a: '${X}' }\nnat-map:\n";
    assert_eq!(read(&text, "X=set").unwrap().0, sentinel::parse(&text).unwrap());
    let shipped = include_str!("../../../sentinel.yaml");
    assert_eq!(read(shipped, "VEDETTE_SENTINEL_UNKNOWN=1").unwrap().0, sentinel::parse(shipped).unwrap());
}

#[test]
fn server_flags_beat_variables_which_beat_the_file() {
    let file = "hz 1\nport 1\ntimeout 1\nsave 1 1\nrequirepass-file /f\nmasterauth file\nuser file on\n";
    let variables = "VEDETTE_SERVER_HZ=2
        VEDETTE_SERVER_PORT=2
        VEDETTE_SERVER_SAVE=2 2
        VEDETTE_SERVER_REQUIREPASS= a \"b
        VEDETTE_SERVER_MASTERAUTH=
        VEDETTE_SERVER_BIND=['*', '-::*']
        VEDETTE_SERVER_USER__10=b off
        VEDETTE_SERVER_USER__2=a on";
    let config = server(file, variables, "--port 3").unwrap();
    assert_eq!((config.timeout_s, config.hz, config.port), (1, 2, 3));
    assert_eq!(config.save, server("save 2 2", "", "").unwrap().save);
    assert_eq!((config.requirepass, config.requirepass_file), (Some(Secret::new(" a \"b".into())), None));
    assert_eq!(config.masterauth, Some(Secret::new("file".into())));
    assert_eq!(config.bind, ["*", "-::*"]);
    assert_eq!(config.users.iter().map(Secret::expose).collect::<Vec<_>>(), ["a on", "b off"]);
    let config = server(file, variables, "--save 3 3 --requirepass-file /g").unwrap();
    assert_eq!(config.save, server("save 3 3", "", "").unwrap().save);
    assert_eq!((config.requirepass, config.requirepass_file), (None, Some("/g".into())));
}

#[test]
fn initial_master_is_ignored_by_the_server_that_it_names() {
    let role = |flags: &str| {
        server("initial-master a.b 6379", "", flags)
            .map(|config| config.replicaof.map(|master| master.to_string()))
    };
    assert_eq!(role("--replica-announce-ip A.b."), Ok(None));
    assert_eq!(role("--replica-announce-ip c.b"), Ok(Some("a.b:6379".into())));
    assert_eq!(role("--replica-announce-ip a.b --port 6380"), Ok(Some("a.b:6379".into())));
    assert_eq!(role("--replica-announce-ip c.b --replicaof no one"), Ok(None));
    assert_eq!(role("--bind 10.0.0.2 --initial-master 10.0.0.1 6379"), Ok(Some("10.0.0.1:6379".into())));
    assert!(role("--bind *").unwrap_err().contains("set replica-announce-ip"));
    // A promoted server must not become a replica again at its next start.
    let text = "initial-master 127.0.0.1 1\n";
    let mut config = server(text, "", "").unwrap();
    let none = |_: &Path| Ok(Vec::new());
    assert_eq!(config.rewrite(text, &none, None).unwrap(), text);
    config.replicaof = None;
    assert!(config.rewrite(text, &none, None).unwrap().ends_with("replicaof no one\n"));
}
