//! `vedette check FILE...`: recognizes each file by its content and reports what would fail if its daemon
//! started on this host. Nothing is started or written.

mod agent;
pub(in crate::deploy) mod certificates;
mod files;
mod network;
mod operator;
mod report;
mod sentinel;
mod server;
mod unit;

use crate::base::config::limits::FILE_BYTES_MAX;
use crate::client::{Failure, print_json};
use crate::io::disk::text_file;
use report::Report;
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};
use std::process::Command;
use unit::Unit;

const SYSTEMD_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

#[derive(clap::Args, Clone, Debug)]
pub(crate) struct CheckOptions {
    /// A sentinel.yaml, sentinel.conf, redis.conf, agent.yaml or cli.yaml
    #[arg(value_name = "FILE", required = true)]
    files: Vec<PathBuf>,
    /// Ignore installed systemd units, because the daemon is started in another way
    #[arg(long)]
    no_unit: bool,
    /// Print a JSON array with one object per file
    #[arg(long)]
    json: bool,
    /// Internal: this process has the environment of the file's unit, and prints its result for its parent.
    #[arg(long, hide = true)]
    as_unit: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum FileKind {
    Sentinel,
    Server,
    Agent,
    Cli,
}

impl FileKind {
    fn name(self) -> &'static str {
        match self {
            FileKind::Sentinel => "sentinel",
            FileKind::Server => "server",
            FileKind::Agent => "agent",
            FileKind::Cli => "cli",
        }
    }
}

/// A file to check.
struct Input<'a> {
    file: &'a Path,
    text: &'a str,
    /// The syntax is that of Redis, not YAML.
    is_conf: bool,
    unit: Option<&'a Unit>,
}

/// What one file says about the passwords of data servers, for comparison with the other files.
#[derive(Default, Serialize, Deserialize)]
struct Logins {
    ports_with_password: Vec<u16>,
    /// The position of each such group in `masters`, and the port of its master.
    groups_without_password: Vec<(usize, u16)>,
}

pub(crate) fn run(options: &CheckOptions) -> Result<(), Failure> {
    let (mut reports, logins): (Vec<Report>, Vec<Logins>) =
        options.files.iter().map(|file| check_file(file, options)).unzip();
    if options.as_unit {
        return print_json(&reports.into_iter().zip(logins).next());
    }
    let has_password = |port: &u16| logins.iter().any(|other| other.ports_with_password.contains(port));
    for (report, own) in reports.iter_mut().zip(&logins) {
        for (index, port) in own.groups_without_password.iter().filter(|(_, port)| has_password(port)) {
            let message = format!("not set, but the data server on port {port} requires a password; set it");
            report.warning(&format!("masters[{index}].auth-pass-file"), message);
        }
    }
    let printed =
        if options.json { print_json(&reports) } else { reports.iter().try_for_each(Report::print) };
    if reports.iter().all(Report::is_valid) { printed } else { Err(Failure::silent(2)) }
}

fn check_file(file: &Path, options: &CheckOptions) -> (Report, Logins) {
    let (mut report, mut logins) = (Report::new(file), Logins::default());
    let text = match text_file::read(file, FILE_BYTES_MAX) {
        Ok(text) => text,
        Err(error) => {
            report.error("", format!("cannot read the file: {error}"));
            return (report, logins);
        }
    };
    let mut input =
        Input { file, text: &text, is_conf: super::config_files::is_conf(file, &text), unit: None };
    let kind = if input.is_conf { kind_of_conf(&input) } else { kind_of_yaml(&text) };
    report.kind = Some(kind.name().to_owned());
    let unit = if options.no_unit { None } else { Unit::reading(file, kind.name()) };
    if let Some(unit) = &unit {
        if !options.as_unit {
            return check_with_environment_of(unit, file).unwrap_or_else(|error| {
                report.error("", format!("cannot check the file as {}: {error}; try --no-unit", unit.name()));
                (report, logins)
            });
        }
        report.unit = Some(unit.name());
        unit.errors().into_iter().for_each(|error| report.error("", error));
        if let Some(Err(why)) = unit.path_of(file).map(|path| unit.locate(&path, false)) {
            report.error("", format!("this file {why}"));
        }
    }
    input.unit = unit.as_ref();
    match kind {
        FileKind::Sentinel => sentinel::check(&input, &mut report, &mut logins),
        FileKind::Server => server::check(&input, &mut report, &mut logins),
        FileKind::Agent => agent::check(&input, &mut report),
        FileKind::Cli => operator::check(&input, &mut report),
    }
    report.add_positions(&text, input.is_conf);
    (report, logins)
}

/// Settings and secrets may come from variables, which the daemons' readers take from the process environment.
/// A child process gives them the unit's variables in place of the operator's.
fn check_with_environment_of(unit: &Unit, file: &Path) -> std::io::Result<(Report, Logins)> {
    let mut command = Command::new(std::env::current_exe()?);
    command.args(["check", "--as-unit", "--"]).arg(file);
    let output = command.env_clear().env("PATH", SYSTEMD_PATH).envs(unit.environment()).output()?;
    serde_json::from_slice(&output.stdout)
        .map_err(|_| std::io::Error::other(String::from_utf8_lossy(&output.stderr).trim().to_owned()))
}

/// A sentinel.conf need not have groups, so the usual port and the file's name count if no directive decides.
fn kind_of_conf(input: &Input<'_>) -> FileKind {
    const SERVER_ONLY: [&str; 6] = ["appendonly", "dbfilename", "maxmemory", "replicaof", "save", "slaveof"];
    let (mut is_server, mut looks_like_sentinel) = (false, false);
    for line in input.text.lines() {
        let mut words = line.split_whitespace();
        match words.next().unwrap_or_default().to_ascii_lowercase().as_str() {
            "sentinel" => return FileKind::Sentinel,
            "port" | "tls-port" => looks_like_sentinel |= words.next() == Some("26379"),
            name => is_server |= SERVER_ONLY.contains(&name),
        }
    }
    looks_like_sentinel |=
        input.file.file_name().is_some_and(|name| name.to_string_lossy().contains("sentinel"));
    // The `sentinel` directives may be in an included file.
    if (looks_like_sentinel && !is_server)
        || server::read(input).is_err_and(|error| error.is_about_sentinel())
    {
        FileKind::Sentinel
    } else {
        FileKind::Server
    }
}

/// Looks at lines instead of parsing, so that a file with a syntax error is still recognized.
fn kind_of_yaml(text: &str) -> FileKind {
    let has_any = |keys: &[&str]| {
        let mut top_level = text.lines().filter_map(|line| line.split_once(':'));
        top_level.any(|(key, _)| keys.contains(&key.trim_end().trim_matches(['"', '\''])))
    };
    if has_any(&["dir", "peers", "masters", "join"]) {
        FileKind::Sentinel
    } else if has_any(&["group", "server"]) || crate::base::config::agent::parse(text).is_ok() {
        FileKind::Agent
    } else if has_any(&["sentinels"]) {
        FileKind::Cli
    } else {
        FileKind::Sentinel
    }
}
