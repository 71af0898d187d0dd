//! `vedette backup`. The formats and their verification are in `crate::data::backup`.

pub(super) mod create;
pub(crate) mod files;
pub(super) mod report;
pub(crate) mod shared;
mod source;

use crate::base::model::Address;
use crate::client::data::access::ServerAccessOptions;
use crate::client::progress::Progress;
use crate::client::{Failure, SentinelOptions};
use crate::data::backup::{self, SharedField};
pub(super) use create::save_replica;
use files::{Input, TemporaryOptions};
use report::BackupReport;
use std::path::{Path, PathBuf};

#[derive(clap::Args, Clone, Debug)]
#[command(
    override_usage = "vedette backup [OPTIONS] [NAME] --output <FILE>\n       vedette backup verify [OPTIONS] <FILE>"
)]
pub(crate) struct BackupOptions {
    /// Name of a group or cluster; optional if the fleet has only one
    name: Option<String>,
    /// After the word `verify`: check this backup (- for standard input) without contacting any server
    // Not a subcommand, because a group may be named `verify`.
    #[arg(value_name = "FILE", conflicts_with_all = ["output", "force", "from", "verify"])]
    file: Option<PathBuf>,
    /// Write the backup to this file, or to standard output if it is -
    #[arg(long, short, value_name = "FILE")]
    output: Option<PathBuf>,
    /// Replace the file if it exists
    #[arg(long)]
    force: bool,
    /// Take the snapshot from these servers, which may be masters; at most one for each shard
    #[arg(long, visible_alias = "server", value_delimiter = ',', value_name = "HOST:PORT,...")]
    from: Vec<Address>,
    /// The same as `vedette backup verify FILE`
    #[arg(long, value_name = "FILE", conflicts_with_all = ["name", "output", "force", "from"])]
    verify: Option<PathBuf>,
    /// Print the result as JSON; it goes to stderr if the backup goes to standard output
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    temporary: TemporaryOptions,
    #[command(flatten, next_help_heading = "Access to the sentinels")]
    sentinel: SentinelOptions,
    #[command(flatten)]
    access: ServerAccessOptions,
}

pub(crate) fn run(options: &BackupOptions) -> Result<(), Failure> {
    let after_word = options.file.as_ref().filter(|_| options.name.as_deref() == Some("verify"));
    match (options.verify.as_ref().or(after_word), &options.output) {
        (Some(path), _) => verify(path, options.json),
        (None, Some(path)) => create::run(options, path),
        (None, None) => {
            Err(Failure::usage("give --output FILE to take a backup, or verify FILE to check one"))
        }
    }
}

fn verify(path: &Path, json: bool) -> Result<(), Failure> {
    let input = Input::open(path)?;
    let from = Progress::of_bytes("verifying", input.bytes).into_tracked(&input.file);
    let mut field = SharedField::default();
    let contents = backup::check(from, &mut |item| {
        field.note(&item);
        Ok(())
    });
    let contents =
        contents.map_err(|error| Failure::new(format!("{} is not a usable backup: {error}", input.name)))?;
    let mut report = BackupReport::new(path, &contents, field.record(), &[]);
    report.warnings.extend(field.error().map(str::to_owned));
    report.warnings.iter().for_each(|warning| crate::client::progress::warn(warning));
    crate::client::print(report.render(&format!("{} is a valid backup", input.name), json)?)
}
