//! `vedette archive export`: writes a moment as an RDB file, without a fleet.

use super::source::SourceOptions;
use crate::archive::io::options::ReplayOptions;
use crate::archive::io::read::{ReadError, Source};
use crate::archive::moment::{AT_HELP, At};
use crate::base::stdx::calendar::rfc3339;
use crate::base::stdx::time::Wall;
use crate::client::interrupt::Interrupt;
use crate::client::output::summary::counted;
use crate::client::progress::{Progress, note, warn};
use crate::client::{Failure, print};
use crate::ops::backup::files::Output;
use std::ffi::OsString;
use std::io;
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
    #[command(flatten)]
    replay: ReplayOptions,
    /// Write the last snapshot at or before the moment that has module values or other unsupported types, unchanged
    #[arg(long, conflicts_with_all = ["pattern", "skip_failed_commands"])]
    snapshot: bool,
    /// Replace the file if it exists
    #[arg(long)]
    force: bool,
    /// Print the result as JSON; it goes to stderr if the RDB goes to standard output
    #[arg(long)]
    json: bool,
}

pub(crate) fn run(options: &ExportOptions) -> Result<(), Failure> {
    let (source, at) = (options.source.open()?, options.at.clone().unwrap_or_default());
    if options.snapshot {
        return export_snapshot(options, &source, &at);
    }
    let mut moment = source.moment(&at)?;
    moment.set_on_failure(options.replay.on_failure());
    if options.pattern.is_none()
        && let Err(error) = moment.add_shared(true, true)
    {
        moment.add_warning(format!("the file has no shared users or settings: {error}"));
    }
    for warning in moment.shared_counts().warnings("the archive") {
        moment.add_warning(warning);
    }
    moment.warnings().iter().for_each(|warning| warn(warning));
    let pattern = options.pattern.clone().map(OsString::into_encoded_bytes);
    let written = write(options, "replaying", moment.export_bytes(), |output, progress| {
        let keys = moment.export(pattern, output, progress)?;
        let warnings = [moment.warnings(), moment.replay_warnings()].concat();
        let report = serde_json::json!({
            "name": source.name(),
            "cluster": moment.is_cluster(),
            "shards": moment.shards(),
            "time_ms": moment.unix_ms(),
            "keys": keys,
            "shared": moment.shared_counts(),
            "warnings": warnings,
        });
        Ok((report, format!("{} of {}", counted(keys as usize, "key"), moment.describe())))
    });
    moment.replay_warnings().iter().for_each(|warning| warn(warning));
    written
}

fn export_snapshot(options: &ExportOptions, source: &Source, at: &At) -> Result<(), Failure> {
    let (name, size) = source.raw_snapshot(at)?;
    write(options, "copying", size, |output, progress| {
        source.copy_snapshot(&name, output, progress)?;
        let report = serde_json::json!({ "name": source.name(), "time_ms": name.created_ms });
        Ok((report, format!("the snapshot of {} from {}", source.name(), rfc3339(Wall(name.created_ms)))))
    })
}

/// `produce` returns the JSON report and a description of what it has written.
fn write(
    options: &ExportOptions,
    activity: &str,
    stored_bytes: u64,
    produce: impl FnOnce(
        &mut Output,
        &mut dyn FnMut(u64) -> io::Result<()>,
    ) -> Result<(serde_json::Value, String), ReadError>,
) -> Result<(), Failure> {
    // The default action of a signal would leave the temporary file behind.
    let interrupt = Interrupt::listen()?;
    let mut output = Output::create(&options.output, options.force)?;
    let progress = Progress::of_bytes(activity, Some(stored_bytes));
    let produced = produce(&mut output, &mut |bytes| {
        progress.advance(bytes);
        if interrupt.is_set() { Err(io::Error::other("interrupted")) } else { Ok(()) }
    });
    drop(progress);
    if interrupt.is_set() {
        return Err(Failure::new("interrupted; no file was written"));
    }
    let (mut report, content) = produced?;
    report["file"] = options.output.display().to_string().into();
    let result =
        if options.json { format!("{report:#}") } else { format!("Wrote {}: {content}.", output.name) };
    let uses_standard_output = output.is_standard_output();
    output.commit()?;
    if uses_standard_output {
        note(&result);
        return Ok(());
    }
    print(result + "\n")
}
