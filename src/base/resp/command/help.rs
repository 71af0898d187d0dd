//! The HELP reply of a container command, generated from its subcommand rows.

use super::{Command, arguments};
use crate::base::resp::Writer;

/// The first line of a HELP reply.
pub(crate) fn heading(container: &str) -> String {
    format!("{} supports these subcommands:", container.to_ascii_uppercase())
}

/// Writes a usage line and a summary for each supported subcommand.
pub(crate) fn write(out: &mut Writer<'_>, container: &str, subcommands: &[Command]) {
    let supported = subcommands.iter().filter(|subcommand| subcommand.docs.is_supported);
    out.array(1 + 2 * supported.clone().count());
    out.simple(&heading(container));
    for subcommand in supported {
        let docs = &subcommand.docs;
        let usage =
            docs.usage.map_or_else(|| arguments::usage(&arguments::parse(docs.arguments)), str::to_owned);
        out.simple(format!("{} {usage}", subcommand.short_name().to_ascii_uppercase()).trim_end());
        out.simple(&format!("    {}", subcommand.spec.summary));
    }
}
