//! `vedette init-apply`: the step of `install` that carries changed options into the files of an installed host.
//!
//! It prints a line for each change. The script reads the lines that start with `restart`.

use super::choices::{self, Choices};
use super::edits::Edits;
use super::{proxy, update};
use crate::client::progress::warn;
use crate::client::{Failure, print};
use crate::deploy::config_files::host::Host as HostFiles;
use crate::deploy::config_files::installed::INSTALLED;
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::process::{Command, Stdio};

#[derive(clap::Args, Debug)]
pub(crate) struct ApplyOptions {
    /// This host's folder
    folder: PathBuf,
    /// The installed files
    #[arg(long, default_value = INSTALLED, value_name = "DIR")]
    config_dir: PathBuf,
}

pub(crate) fn run(ApplyOptions { folder, config_dir }: &ApplyOptions) -> Result<(), Failure> {
    let (own, host) = (HostFiles::open(folder)?, HostFiles::open(config_dir)?);
    let (Some(new), Some(sentinel)) = (Choices::read(folder)?, own.sentinels.first()) else {
        return Err(Failure::usage(format!(
            "{} lacks {} or a sentinel's file",
            folder.display(),
            choices::FILE
        )));
    };
    let old = Choices::read(config_dir)?.unwrap_or_default();
    let mut edits = Edits::new(&host, true);
    if new.tls && !edits.has_tls(sentinel)? {
        return Err(Failure::usage(
            "the folder has TLS, and this host does not. Turn it on without an outage, starting with `vedette rotate \
             tls add`. Nothing was changed",
        ));
    }
    // The host may have further servers, which the operator has added for other groups.
    let mut servers = update::servers(&Edits::new(&own, false), &new)?;
    servers.retain(|name| host.servers.contains(name));
    edits.apply(sentinel, &servers, &old, &new)?;
    for (file, unit) in [
        (proxy::options_file(&new.name), proxy::unit(&new.name)),
        (format!("archive-{}.env", new.name), format!("vedette-archive@{}", new.name)),
    ] {
        if edits.removed.contains(&file) && is_in_use(&unit) {
            return Err(Failure::usage(format!(
                "the folder no longer has {unit}. If that is intended, first run: sudo systemctl disable --now \
                 {unit}. Nothing was changed"
            )));
        }
    }
    update::move_away(&host, &edits.removed)?;
    edits.texts.iter().try_for_each(|(name, text)| host.write(name, text))?;
    edits.warnings.iter().for_each(|warning| warn(warning));
    print(report(&edits))
}

fn is_in_use(unit: &str) -> bool {
    ["is-active", "is-enabled"].into_iter().any(|query| {
        let status = Command::new("systemctl").args([query, "--quiet", unit]).stderr(Stdio::null()).status();
        status.is_ok_and(|status| status.success())
    })
}

fn report(edits: &Edits) -> String {
    let dir = edits.host.path("");
    let mut text: String = edits
        .changes
        .iter()
        .flat_map(|change| ["changed ".to_owned(), format!("{}{change}\n", dir.display())])
        .collect();
    if edits.changes.iter().any(|change| change.is_replicated) {
        text.push_str("After this step on every host, run on one: sudo vedette config apply\n");
    }
    let read_at_start = edits.changes.iter().filter(|change| !change.is_replicated && !change.key.is_empty());
    for unit in BTreeSet::from_iter(read_at_start.filter_map(|change| HostFiles::unit_of(&change.file))) {
        text.extend(["restart ", &unit, "\n"]);
    }
    text
}
