//! SENTINEL CONFIG GET and SET, with the parameter names of Redis. Fleet-wide and per-sentinel settings are
//! committed to the Raft log. The log level applies only to this process.

use super::facts::ApiSnapshot;
use super::family::Call;
use super::{Outcome, SettingsQuery, quoted};
use crate::base::stdx::glob;
use crate::sentinel::fleet::command::Command;
use crate::sentinel::ledger::settings::fleet::{BLAST_RADIUS, percent, yes_no};
use crate::sentinel::ledger::settings::node;

struct Setting {
    name: &'static str,
    value: fn(&ApiSnapshot) -> String,
    change: Change,
}

enum Change {
    /// Fleet-wide, committed to the log.
    Fleet(fn(&str) -> bool),
    /// Applies to this process until it exits.
    Process(fn(&str) -> bool),
    /// Applies to this sentinel only, but is committed so that it survives restarts and peers learn it.
    Own,
}

/// Shown in place of a password.
const HIDDEN: &str = "******";

fn is_level(value: &str) -> bool {
    LEVELS.iter().any(|level| level.eq_ignore_ascii_case(value))
}

const LEVELS: &[&str] = &["debug", "verbose", "notice", "warning", "nothing"];

const SETTINGS: &[Setting] = &[
    Setting {
        name: "resolve-hostnames",
        value: |facts| yes_or_no(facts.resolve_hostnames),
        change: Change::Fleet(|value| yes_no(value).is_some()),
    },
    Setting {
        name: "announce-hostnames",
        value: |facts| yes_or_no(!facts.hides_hostnames),
        change: Change::Own,
    },
    Setting {
        name: "announce-ip",
        value: |facts| facts.announce.as_ref().map(|own| own.host.clone()).unwrap_or_default(),
        change: Change::Own,
    },
    Setting {
        name: "announce-port",
        value: |facts| facts.announce.as_ref().map_or_else(String::new, |own| own.port.to_string()),
        change: Change::Own,
    },
    Setting { name: "sentinel-user", value: |facts| facts.sentinel_login.0.clone(), change: Change::Own },
    Setting {
        name: "sentinel-pass",
        // Redis returns the password. Vedette only shows whether one is set.
        value: |facts| if facts.sentinel_login.1 { HIDDEN } else { "" }.to_owned(),
        change: Change::Own,
    },
    Setting {
        name: "loglevel",
        value: |facts| facts.process.log_level.to_owned(),
        change: Change::Process(is_level),
    },
    Setting {
        name: BLAST_RADIUS,
        value: |facts| facts.blast_radius_percent.to_string(),
        change: Change::Fleet(|value| percent(value).is_some()),
    },
];

fn yes_or_no(value: bool) -> String {
    if value { "yes" } else { "no" }.to_owned()
}

pub(super) fn report(call: &mut Call<'_, '_>) -> Outcome {
    match call.argv[2..] {
        [] => Outcome::Settings(SettingsQuery::All),
        [word] if word.eq_ignore_ascii_case(b"FILE") => Outcome::Settings(SettingsQuery::File),
        _ => call.error("ERR syntax error: expected SENTINEL SETTINGS [FILE]"),
    }
}

pub(super) fn config(call: &mut Call<'_, '_>) -> Outcome {
    let count = call.argv.len();
    if call.argv[2].eq_ignore_ascii_case(b"GET") && count >= 4 {
        get(call)
    } else if call.argv[2].eq_ignore_ascii_case(b"SET") && count >= 5 {
        set(call)
    } else {
        call.error(
            "ERR Only SENTINEL CONFIG GET <param> [<param> <param> ...] / SET <param> <value> [<param> <value> ...] are supported.",
        )
    }
}

fn get(call: &mut Call<'_, '_>) -> Outcome {
    let patterns = &call.argv[3..];
    let matches = |setting: &&Setting| {
        patterns.iter().any(|pattern| glob::matches(&pattern.to_ascii_lowercase(), setting.name.as_bytes()))
    };
    let found: Vec<&Setting> = SETTINGS.iter().filter(matches).collect();
    call.reply.map(found.len());
    for setting in found {
        call.reply.bulk(setting.name.as_bytes());
        call.reply.bulk((setting.value)(call.facts).as_bytes());
    }
    Outcome::Replied
}

/// What one SENTINEL CONFIG SET changes.
pub(crate) struct Changes {
    /// One command for each scope that goes through the leader. They must be submitted in this order.
    pub(crate) commands: Vec<Command>,
    pub(crate) log_level: Option<String>,
}

impl Changes {
    fn scopes(&self) -> usize {
        self.commands.len() + usize::from(self.log_level.is_some())
    }
}

/// Returns the changes of a valid SENTINEL CONFIG SET that spans several scopes, which a single [`Outcome`]
/// cannot describe. The sentinel port calls this before it executes a command.
pub(crate) fn set_in_steps(facts: &ApiSnapshot, argv: &[&[u8]]) -> Option<Changes> {
    let (name, pairs) = argv.split_at_checked(3)?;
    let is_set =
        name.iter().zip(["SENTINEL", "CONFIG", "SET"]).all(|(a, b)| a.eq_ignore_ascii_case(b.as_bytes()));
    is_set.then(|| changes(facts, pairs).ok())?.filter(|changes| changes.scopes() > 1)
}

fn set(call: &mut Call<'_, '_>) -> Outcome {
    match changes(call.facts, &call.argv[3..]) {
        Err(error) => call.error(&error),
        Ok(changes) if changes.scopes() > 1 => call
            .error("ERR fleet settings, per-sentinel settings and loglevel must be set in separate commands"),
        Ok(Changes { mut commands, log_level }) => match commands.pop() {
            Some(command) => Outcome::Submit { command, count: None },
            None => {
                call.reply.ok();
                log_level.map_or(Outcome::Replied, Outcome::LogLevel)
            }
        },
    }
}

/// Validates every name and value first, so that an invalid request changes nothing.
fn changes(facts: &ApiSnapshot, pairs: &[&[u8]]) -> Result<Changes, String> {
    let (mut options, mut own, mut log_level) = (Vec::new(), Vec::new(), None);
    let mut seen = Vec::new();
    for pair in pairs.chunks(2) {
        let name = quoted(pair[0]);
        let known = SETTINGS.iter().find(|setting| setting.name.eq_ignore_ascii_case(&name));
        let Some(setting) = known else {
            return Err(format!("ERR Invalid argument '{name}' to SENTINEL CONFIG SET"));
        };
        if seen.contains(&setting.name) {
            return Err(format!("ERR Duplicate argument '{name}' to SENTINEL CONFIG SET"));
        }
        seen.push(setting.name);
        let Some(value) = pair.get(1) else {
            return Err(format!("ERR Missing argument '{name}' value"));
        };
        let secret = setting.name == "sentinel-pass";
        let shown = if secret { HIDDEN.to_owned() } else { quoted(value) };
        let encoded = crate::base::stdx::byte_text::encode(value);
        let text = if secret { Some(encoded.as_str()) } else { std::str::from_utf8(value).ok() };
        let fits = text.is_some_and(|value| match setting.change {
            Change::Fleet(fits) | Change::Process(fits) => fits(value),
            Change::Own => node::is_valid(setting.name, value),
        });
        let (true, Some(value)) = (fits, text) else {
            return Err(format!("ERR Invalid value '{shown}' to SENTINEL CONFIG SET '{name}'"));
        };
        match setting.change {
            Change::Fleet(_) => options.push((setting.name.to_owned(), value.to_owned())),
            Change::Process(_) => log_level = Some(value.to_ascii_lowercase()),
            // The value is already in effect, so there is nothing to commit.
            Change::Own if !secret && (setting.value)(facts).eq_ignore_ascii_case(value) => {}
            Change::Own => own.push((setting.name.to_owned(), value.to_owned())),
        }
    }
    // Per-sentinel settings go first, because only their values can still be rejected by the leader.
    let mut commands = Vec::new();
    if !own.is_empty() {
        commands.push(Command::Own { node: facts.node, options: own, address: None });
    }
    if !options.is_empty() {
        commands.push(Command::Configure { options });
    }
    Ok(Changes { commands, log_level })
}
