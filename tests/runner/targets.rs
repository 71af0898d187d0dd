//! Builds the test binaries and lists their tests.

use crate::options::Options;
use crate::process::{isolated_command, lower_priority};
use clap::ValueEnum;
use serde_json::Value;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::{fs, io};

const DOC_TESTS: &str = "doc_tests";
/// Without optimization, these take as long as all other tests of the first tier together.
const SLOW_IN_FIRST_TIER: [&str; 3] = [
    "sentinel::alerts::problems_beyond_the_limit_share_one_alert",
    "sentinel::stories_match_golden_output",
    "sentinel::storm::a_thousand_masters_die_together_and_are_replaced_within_five_seconds",
];

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
#[value(rename_all = "snake_case")]
pub(crate) enum Target {
    Unit,
    Quick,
    Simulator,
    RealProcesses,
    System,
    Doc,
}

impl Target {
    pub(crate) fn mostly_waits(self) -> bool {
        matches!(self, Target::RealProcesses | Target::System)
    }

    fn cargo_name(self) -> &'static str {
        match self {
            Target::Unit | Target::Doc => "vedette",
            Target::Quick => "quick",
            Target::Simulator => "simulator",
            Target::RealProcesses => "real_processes",
            Target::System => "system",
        }
    }

    /// Whether a test can match one of the names, judged from the source, so that other targets need no compiling.
    fn may_contain(self, names: &[String]) -> bool {
        if names.is_empty() {
            return true;
        }
        let source = match self {
            Target::Doc => DOC_TESTS.to_owned(),
            Target::Unit => module_source(Path::new("src")),
            _ => module_source(&Path::new("tests").join(self.cargo_name())),
        };
        names.iter().any(|name| name.split(':').all(|part| source.contains(part)))
    }
}

/// The text of `PATH.rs` and of the Rust files under `PATH/`.
fn module_source(path: &Path) -> String {
    let mut text = fs::read_to_string(path.with_extension("rs")).unwrap_or_default();
    text.extend(fs::read_dir(path).into_iter().flatten().flatten().map(|entry| module_source(&entry.path())));
    text
}

#[derive(Clone)]
pub(crate) struct Test {
    pub(crate) target: Target,
    pub(crate) name: String,
    /// `None` for the doc tests, which cargo runs together.
    binary: Option<PathBuf>,
}

impl Test {
    /// Whether the test runs only with `--sweeps`.
    pub(crate) fn is_long(&self, options: &Options) -> bool {
        long_sweeps().any(|name| name == self.name)
            || (options.is_first_tier() && SLOW_IN_FIRST_TIER.contains(&self.name.as_str()))
    }

    pub(crate) fn command(&self, options: &Options) -> Command {
        let Some(binary) = &self.binary else { return cargo_test(options, &["--doc"]) };
        let mut command = isolated_command(binary);
        command.args(["--exact", &self.name, "--nocapture"]).args(options.ignored.then_some("--ignored"));
        if self.target == Target::Simulator {
            lower_priority(&mut command);
        }
        command
    }
}

fn long_sweeps() -> impl Iterator<Item = &'static str> {
    include_str!("long-sweeps.txt").lines().filter(|line| !line.starts_with('#'))
}

/// The targets that can contain a chosen test.
pub(crate) fn chosen(options: &Options) -> Vec<Target> {
    if options.is_first_tier() {
        return vec![Target::Unit, Target::Quick];
    }
    let mut targets = Target::value_variants().to_vec();
    targets.retain(|target| options.only.is_empty() || options.only.contains(target));
    targets.retain(|target| target.may_contain(&options.names));
    targets
}

pub(crate) fn find_tests(mut targets: Vec<Target>, options: &Options) -> io::Result<Vec<Test>> {
    let mut take = |target: Target| targets.extract_if(.., |other| *other == target).count() > 0;

    let (mut tests, mut binaries) = (Vec::new(), Vec::new());
    if take(Target::Doc) && !options.ignored {
        tests.push(Test { target: Target::Doc, name: DOC_TESTS.to_owned(), binary: None });
    }
    if options.cargo_config.is_some() && take(Target::Unit) {
        // The unit tests compile the whole library again. Optimizing that copy would cost more than it saves.
        let unoptimized = cargo_test(options, &["--config", "profile.test.package.vedette.opt-level=0"]);
        binaries.extend(build(unoptimized, &[Target::Unit])?);
    }
    if !targets.is_empty() {
        binaries.extend(build(cargo_test(options, &[]), &targets)?);
    }
    for (target, binary) in binaries {
        let (mut names, ignored) = (list(&binary, &[])?, list(&binary, &["--ignored"])?);
        if target == Target::Simulator
            && let Some(stale) = long_sweeps().find(|sweep| !names.iter().any(|name| name == sweep))
        {
            return Err(io::Error::other(format!("tests/runner/long-sweeps.txt: there is no test {stale}")));
        }
        names.retain(|name| ignored.contains(name) == options.ignored);
        tests.extend(names.into_iter().map(|name| Test { target, name, binary: Some(binary.clone()) }));
    }
    tests.retain(|test| options.selects(&test.name));
    Ok(tests)
}

/// The target directory and the profile with which the runner itself was built.
fn own_build() -> (&'static Path, &'static str) {
    let folder = Path::new(env!("CARGO_BIN_EXE_vedette")).parent().unwrap_or(Path::new("target/debug"));
    let profile = folder.file_name().and_then(|name| name.to_str()).filter(|name| *name != "debug");
    (folder.parent().unwrap_or(folder), profile.unwrap_or("test"))
}

fn cargo_test(options: &Options, arguments: &[&str]) -> Command {
    let (directory, profile) = own_build();
    let mut cargo = Command::new(env!("CARGO"));
    cargo.args(["test", "--locked", "--profile", profile]).env("CARGO_TARGET_DIR", directory);
    cargo.args(options.cargo_config.iter().flat_map(|file| ["--config", file])).args(arguments);
    // The outer cargo has set these. Build scripts that watch them would run again, and so rebuild the library.
    for (name, _) in std::env::vars_os() {
        if ["CARGO_PKG_", "CARGO_MANIFEST_", "OUT_DIR"]
            .iter()
            .any(|start| name.to_string_lossy().starts_with(start))
        {
            cargo.env_remove(name);
        }
    }
    cargo
}

fn build(mut cargo: Command, targets: &[Target]) -> io::Result<Vec<(Target, PathBuf)>> {
    for target in targets {
        match target {
            Target::Unit => cargo.arg("--lib"),
            _ => cargo.args(["--test", target.cargo_name()]),
        };
    }
    let output = stdout_of(cargo.args(["--no-run", "--message-format=json-render-diagnostics"]))?;
    let messages: Vec<Value> = output.lines().filter_map(|line| serde_json::from_str(line).ok()).collect();
    let binary = |&target: &Target| {
        let name = target.cargo_name();
        let artifact =
            messages.iter().find(|it| it["target"]["name"] == name && it["profile"]["test"] == true);
        let path = artifact.and_then(|artifact| artifact["executable"].as_str());
        Ok((target, path.ok_or_else(|| io::Error::other(format!("cargo built no tests for {name}")))?.into()))
    };
    targets.iter().map(binary).collect()
}

fn list(binary: &Path, flags: &[&str]) -> io::Result<Vec<String>> {
    let output = stdout_of(isolated_command(binary).arg("--list").args(flags))?;
    Ok(output.lines().filter_map(|line| line.strip_suffix(": test")).map(str::to_owned).collect())
}

fn stdout_of(command: &mut Command) -> io::Result<String> {
    let output = command.stderr(Stdio::inherit()).output()?;
    if !output.status.success() {
        return Err(io::Error::other(format!(
            "{} ended with {}",
            command.get_program().display(),
            output.status
        )));
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}
