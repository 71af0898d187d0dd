//! Fuzzes the settings that come from variables, and `${NAME}` references in YAML files.

use super::{Target, Verdict};
use std::path::Path;
use vedette::base::config::environment::{Environment, escape};
use vedette::base::config::sentinel::{self, SentinelConfig};
use vedette::base::config::server::ServerConfig;
use vedette::base::config::{ConfigError, agent};
use vedette::base::stdx::Rng;

fn environment<'a>(variables: impl IntoIterator<Item = (&'a str, &'a str)>) -> Environment {
    let variables = variables.into_iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
    Environment { variables, host_name: "sentinel-0".to_owned(), ..Environment::default() }
}

fn explained<T>(result: Result<T, Vec<ConfigError>>) -> Verdict {
    match result {
        Err(errors) if errors.is_empty() || errors.iter().any(|error| error.message.is_empty()) => {
            Err("an error has no message".into())
        }
        _ => Ok(()),
    }
}

/// The input has one `NAME=value` per line.
fn variables(input: &[u8], _: &mut Rng) -> Verdict {
    let text = String::from_utf8_lossy(input);
    let environment = environment(text.lines().filter_map(|line| line.split_once('=')));
    explained(SentinelConfig::read_in("", &environment, |_| {}))?;
    explained(agent::parse_in("", &environment))?;
    match ServerConfig::from_sources(&[], &environment, |_| Ok(Vec::new())) {
        Err(error) if error.place.is_empty() || error.what.is_empty() => Err("an error is incomplete".into()),
        _ => Ok(()),
    }
}

/// Uses the input as a file, as the value of a variable, and as escaped text.
fn references(input: &[u8], _: &mut Rng) -> Verdict {
    let text = String::from_utf8_lossy(input);
    // A variable makes the file pass through the tree, which must not change its meaning.
    let unrelated = environment([("VEDETTE_SENTINEL_UNKNOWN", "1"), ("ID", "1")]);
    let read = SentinelConfig::read_in(&text, &unrelated, |_| {}).map(|(config, _)| config);
    if let Ok(direct) = sentinel::parse(&text)
        && !text.contains('$')
        && read.as_ref() != Ok(&direct)
    {
        return Err(format!("an unrelated variable changed the result to {read:?}"));
    }
    explained(read)?;
    let value: String = text.chars().filter(|c| *c < '\u{e000}').collect();
    let file =
        |dir: &str| format!("id: 1\npeers: [{{ id: 1, address: '127.0.0.1:1' }}]\ndir: \"/d/{dir}\"\n");
    let escaped: String = escape(&value).chars().map(|c| format!("\\u{:04x}", u32::from(c))).collect();
    // The comment makes the file subject to substitution although its `$` are YAML escapes.
    for file in [file("${X:-}"), file(&escaped) + "# ${\n"] {
        match SentinelConfig::read_in(&file, &environment([("X", value.as_str())]), |_| {}) {
            Ok((config, _)) if config.dir.as_os_str() == Path::new(&format!("/d/{value}")).as_os_str() => {}
            other => return Err(format!("a value did not stay text: {other:?}")),
        }
    }
    Ok(())
}

#[test]
fn variables_of_daemons() {
    Target { name: "variables", mutations: 200, memory_max: 16 << 20, judge: variables }.run();
}

#[test]
fn references_in_files() {
    Target { name: "references", mutations: 150, memory_max: 16 << 20, judge: references }.run();
}
