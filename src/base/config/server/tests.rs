//! Tests for directives given in files and flags.

use super::sources::VALUE_OPTIONAL;
use super::*;
use std::path::Path;

fn arguments(args: &[&str]) -> Result<ServerConfig, ConfigError> {
    let args: Vec<String> = args.iter().map(|&word| word.to_owned()).collect();
    ServerConfig::from_arguments(&args, |path| {
        let text = "# comment\nport 7000\nsave 60 1\nsave 900 2\n\nmaxmemory 1gb\nrequirepass \"a b\"\n";
        Ok(vec![ConfigFile::new(path, text.to_owned())])
    })
}

#[test]
fn flags_win_over_the_file() {
    let config =
        arguments(&["my.conf", "--port", "7001", "--replicaof", "10.0.0.1 6379", "--save", ""]).unwrap();
    assert_eq!(config.port, 7001);
    assert_eq!(config.save, []);
    assert_eq!(config.memory.max_bytes, 1 << 30);
    assert_eq!(config.requirepass.as_ref().map(Secret::expose), Some("a b"));
    assert_eq!(config.replicaof, Some(Address::new("10.0.0.1", 6379)));
    assert_eq!(arguments(&["my.conf"]).unwrap().save.len(), 2, "save lines add up");
    let more = arguments(&["my.conf", "--save", "100 100"]).unwrap();
    assert_eq!(values::save_text(&more.save), "60 1 900 2 100 100", "also those of flags, as in Redis");
    let only = arguments(&["my.conf", "--save", "", "--save", "100 100"]).unwrap();
    assert_eq!(values::save_text(&only.save), "100 100");
}

#[test]
fn errors_name_their_location() {
    let error = |text: &str| ServerConfig::default().apply_text(text, "r.conf").unwrap_err().to_string();
    assert!(
        error("port 1\nprot 2").starts_with("r.conf line 2: unknown directive 'prot'"),
        "{}",
        error("port 1\nprot 2")
    );
    assert!(error("port 99999").contains("'port': argument must be between 0 and 65535 inclusive"));
    for databases in ["databases 0", "databases 65537"] {
        assert!(error(databases).contains("'databases': argument must be between 1 and 65536 inclusive"));
    }
    assert!(error("appendfilename a/b").contains("just a name"));
    assert!(error("appendfsync often").contains("everysec"));
    assert!(error("dir \"x").contains("quote"));
    assert!(arguments(&["--port"]).unwrap_err().to_string().contains("--port"));
}

/// An unset shell variable must not leave the server without a password.
#[test]
fn missing_value_is_an_error_and_empty_value_unsets() {
    for directive in DIRECTIVES.iter().filter(|row| !VALUE_OPTIONAL.contains(&row.name)) {
        let error = ServerConfig::default().apply_text(directive.name, "r.conf").unwrap_err().to_string();
        assert!(error.contains(directive.name) && error.contains("wrong number of arguments"), "{error}");
    }
    for args in [&["--requirepass"][..], &["--requirepass", "--port", "1"], &["--requirepass", " "]] {
        let error = arguments(args).unwrap_err().to_string();
        assert!(error.starts_with("--requirepass: "), "{error}");
    }
    assert_eq!(arguments(&["my.conf", "--requirepass", ""]).unwrap().requirepass, None);
    let twice = arguments(&["my.conf", "--requirepass-file", "x"]).unwrap_err().to_string();
    assert!(twice.contains("keep it in one place") && !twice.contains("a b"), "{twice}");
    for args in [&["--save", ""][..], &["--save"]] {
        assert_eq!(arguments(args).unwrap().save, []);
    }
}

#[test]
fn stdin_overrides_file_and_flags_override_stdin() {
    let read = |path: &Path| {
        let text = if path == Path::new("-") { "hz 30\ntimeout 3" } else { "hz 20\ntimeout 2\nport 2" };
        Ok(vec![ConfigFile::new(path, text.to_owned())])
    };
    for (line, port, is_from_file) in [
        ("- --timeout 4", 6379, false),
        ("--timeout 4 -", 6379, false),
        ("my.conf - --timeout 4", 2, true),
        ("my.conf --timeout 4 -", 2, true),
    ] {
        let args: Vec<String> = line.split(' ').map(str::to_owned).collect();
        let config = ServerConfig::from_arguments(&args, read).unwrap();
        assert_eq!((config.port, config.hz, config.timeout_s), (port, 30, 4), "{line}");
        assert_eq!(config.file.is_some(), is_from_file, "{line}");
    }
}

#[test]
fn include_reads_all_matching_files() {
    let read = |path: &Path| match path.to_str() {
        Some("my.conf") => Ok(vec![ConfigFile::new(path, "include none/*\ninclude some/*\n".to_owned())]),
        Some("some/*") => Ok(["hz 20\nport 7", "hz 30"]
            .map(|text| ConfigFile::new(Path::new("some/a.conf"), text.to_owned()))
            .to_vec()),
        _ => Ok(Vec::new()),
    };
    let config = ServerConfig::from_arguments(&["my.conf".to_owned()], read).unwrap();
    assert_eq!((config.port, config.hz), (7, 30), "the last one wins");
    let error = ServerConfig::from_arguments(&["none/*".to_owned()], read).unwrap_err().to_string();
    assert!(error.contains("none/*: cannot be read (no file matches)"), "{error}");
}

#[test]
fn passwords_never_appear_in_debug_output_or_errors() {
    let canary = "canary-7f3a";
    let args = |text: &str| text.split(' ').map(str::to_owned).collect::<Vec<_>>();
    let read = |_: &Path| Ok(Vec::new());
    let line = format!("--requirepass {canary} --masterauth {canary}");
    let config = ServerConfig::from_arguments(&args(&line), read).unwrap();
    assert_eq!(config.requirepass.as_ref().map(Secret::expose), Some(canary));
    let text = format!("{config:?}");
    assert!(text.contains("redacted") && !text.contains(canary), "{text}");
    for mistake in
        ["requirepas CANARY", "requirepass CANARY b", "masterauth a CANARY", "requirepass \"CANARY"]
    {
        let line = mistake.replace("CANARY", canary);
        let error = ServerConfig::default().apply_text(&line, "r.conf").unwrap_err().to_string();
        assert!(error.contains("r.conf line 1") && !error.contains(canary), "{error}");
    }
}

#[test]
fn every_directive_round_trips() {
    for directive in DIRECTIVES {
        let mut config = ServerConfig::default();
        let text = (directive.get)(&config);
        // The getters of these always return an empty string.
        if ["user", "rename-command", "loadmodule"].contains(&directive.name) {
            continue;
        }
        let args = if text.is_empty() { vec![""] } else { text.split_whitespace().collect() };
        let args: Vec<String> = args.into_iter().map(str::to_owned).collect();
        (directive.set)(&mut config, &args).unwrap_or_else(|why| panic!("{}: {why}", directive.name));
        assert_eq!((directive.get)(&config), text, "{}", directive.name);
    }
}
