//! `vedette archive export`: writes a moment as an RDB file, without a fleet.

use super::source::SourceOptions;
use crate::archive::moment::{AT_HELP, At};
use crate::cli::backup::files::Output;
use crate::cli::backup::progress::{Progress, note, warn};
use crate::cli::interrupt::Interrupt;
use crate::cli::output::summary::counted;
use crate::cli::{Failure, print};
use std::ffi::OsString;
use std::path::PathBuf;

#[derive(clap::Args, Debug)]
pub(in crate::cli) struct ExportOptions {
    #[command(flatten)]
    source: SourceOptions,
    /// The RDB file to write, or - for standard output
    #[arg(short, long, value_name = "FILE")]
    output: PathBuf,
    #[arg(long, value_name = "MOMENT", help = AT_HELP)]
    at: Option<At>,
    /// Export only the keys that match this glob pattern
    #[arg(long = "match", value_name = "PATTERN")]
    pattern: Option<OsString>,
    /// Replace the file if it exists
    #[arg(long)]
    force: bool,
    /// Print the result as JSON; it goes to stderr if the RDB goes to standard output
    #[arg(long)]
    json: bool,
}

pub(super) fn run(options: &ExportOptions) -> Result<(), Failure> {
    let archive = options.source.open()?;
    let moment = archive.moment(&options.at.clone().unwrap_or_default())?;
    moment.warnings().iter().for_each(|warning| warn(warning));
    // The default action of a signal would leave the temporary file behind.
    let interrupt = Interrupt::listen()?;
    let mut output = Output::create(&options.output, options.force)?;
    let progress = Progress::of_bytes("replaying", Some(moment.export_bytes()));
    let pattern = options.pattern.clone().map(OsString::into_encoded_bytes);
    let exported = moment.export(pattern, &mut output, |bytes| {
        progress.advance(bytes);
        if interrupt.is_set() { Err(std::io::Error::other("interrupted")) } else { Ok(()) }
    });
    drop(progress);
    if interrupt.is_set() {
        return Err(Failure::new("interrupted; no file was written"));
    }
    let keys = exported?;
    let result = if options.json {
        let report = serde_json::json!({
            "file": options.output.display().to_string(),
            "name": archive.name(),
            "cluster": moment.is_cluster(),
            "shards": moment.shards(),
            "time_ms": moment.unix_ms(),
            "keys": keys,
            "warnings": moment.warnings(),
        });
        format!("{report:#}")
    } else {
        format!("Wrote {}: {} of {}.", output.name, counted(keys as usize, "key"), moment.describe())
    };
    let uses_standard_output = output.is_standard_output();
    output.commit()?;
    if uses_standard_output {
        note(&result);
        return Ok(());
    }
    print(result + "\n")
}
