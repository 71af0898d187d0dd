//! `vedette man`: manual pages generated from the command-line definitions.

use crate::client::{Failure, print};
use clap::Command;
use clap_mangen::Man;
use std::path::Path;

const SEE_ALSO: &str =
    ".SH \"SEE ALSO\"\n\\fBvedette\\fR(1), and the manual in /usr/share/doc/vedette/docs\n";

/// Prints the main page or, with `dir`, writes one page per command.
pub(super) fn run(cli: Command, dir: Option<&Path>) -> Result<(), Failure> {
    let Some(dir) = dir else { return print(render(with_nested_commands(cli))?) };
    let mut cli = cli.disable_help_subcommand(true);
    // Building gives each subcommand its full name and the global options.
    cli.build();
    std::fs::create_dir_all(dir)
        .and_then(|()| write_pages(&cli, dir))
        .map_err(|error| Failure::new(format!("cannot write the pages to {}: {error}", dir.display())))
}

fn write_pages(command: &Command, dir: &Path) -> std::io::Result<()> {
    let name = command.get_display_name().unwrap_or(command.get_name());
    let mut page = render(command.clone())?;
    page.extend_from_slice(SEE_ALSO.as_bytes());
    std::fs::write(dir.join(format!("{name}.1")), page)?;
    command
        .get_subcommands()
        .filter(|child| !child.is_hide_set())
        .try_for_each(|child| write_pages(child, dir))
}

fn render(command: Command) -> std::io::Result<Vec<u8>> {
    // Reproducible builds set the date. Without it, `""` keeps the following fields of the title in place.
    let seconds = std::env::var("SOURCE_DATE_EPOCH").ok().and_then(|seconds| seconds.parse().ok());
    let date = seconds.and_then(|seconds| chrono::DateTime::from_timestamp(seconds, 0));
    let date = date.map_or_else(|| "\"\"".to_owned(), |date| date.date_naive().to_string());
    let source = concat!("vedette ", env!("CARGO_PKG_VERSION"));
    let mut page = Vec::new();
    Man::new(command).date(date).source(source).manual("Vedette Manual").render(&mut page)?;
    Ok(page)
}

/// Lists nested commands such as `cluster move` in the footer, because a manual page shows only one level.
fn with_nested_commands(cli: Command) -> Command {
    let nested: Vec<String> = cli
        .get_subcommands()
        .flat_map(|parent| parent.get_subcommands().map(move |child| (parent.get_name(), child)))
        .map(|(parent, child)| {
            let about = child.get_about().map(ToString::to_string).unwrap_or_default();
            format!("vedette {parent} {}: {about}", child.get_name())
        })
        .collect();
    let footer = cli.get_after_help().map(ToString::to_string).unwrap_or_default();
    cli.after_long_help(format!("{}\n\n{footer}", nested.join("\n\n")))
}
