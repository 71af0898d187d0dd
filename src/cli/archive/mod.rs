//! `vedette archive`: records a group or cluster continuously, and reads that archive.

mod export;
mod list;
mod run;
mod source;
mod verify;

use crate::client::Failure;
use crate::deploy::config_files::flags::ProcessOptions;
use crate::deploy::drill;

#[derive(clap::Args)]
pub(super) struct ArchiveOptions {
    #[command(subcommand)]
    action: Action,
}

#[derive(clap::Subcommand)]
enum Action {
    /// Store snapshots and every write of a group or cluster, until it is stopped
    ///
    /// Several archivers may use one destination: one is active, and the others stand by.
    #[command(after_help = "Example: vedette archive run mymaster --to s3://bucket/prefix")]
    Run(Box<run::RunOptions>),
    /// Show the restorable periods, gaps, sizes, and the position before each flush or rollback
    List(list::ListOptions),
    /// Read and replay an archive without contacting any server
    Verify(verify::VerifyOptions),
    /// Write the data of one moment as an RDB file
    Export(export::ExportOptions),
    /// Restore an archive into a temporary fleet and print a scorecard
    Drill(Box<drill::archive::Args>),
    /// Tell the sentinels to stop expecting an archive; no object is deleted
    Forget(run::ForgetOptions),
}

pub(super) fn run(process: &ProcessOptions, options: &ArchiveOptions) -> Result<(), Failure> {
    match &options.action {
        Action::Run(options) => run::run(process, options),
        Action::List(options) => list::run(options),
        Action::Verify(options) => verify::run(options),
        Action::Export(options) => export::run(options),
        Action::Drill(options) => drill::archive::run(options),
        Action::Forget(options) => run::forget(options),
    }
}
