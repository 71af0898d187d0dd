//! MODULE, which replies as Redis does with no modules loaded, and LOLWUT. The subcommands of MODULE have rows so
//! that existing ACL rules parse.

use crate::base::resp::Writer;
use crate::base::resp::command::prelude::*;
use crate::data::commands::CommandError;

type Done = Result<(), CommandError>;

pub(crate) fn module(argv: &[&[u8]], out: &mut Writer<'_>) -> Done {
    match argv[1].to_ascii_lowercase().as_slice() {
        b"list" => out.array(0),
        b"help" => help::write(out, "module", MODULE_SUBCOMMANDS),
        _ => return Err("ERR MODULE is not supported: this server does not load modules".into()),
    }
    Ok(())
}

pub(crate) fn lolwut(version: &str, out: &mut Writer<'_>) -> Done {
    // A watchtower. Clients look for the version line below it.
    let tower = "    |>\n    |\n   _|_\n  |o o|\n  |___|\n  |   |\n__|___|__\n";
    out.verbatim("txt", format!("{tower}Redis ver. {version}\n"));
    Ok(())
}

#[rustfmt::skip]
const MODULE_SUBCOMMANDS: &[Command] = &[
    Command::new("module|help", Exactly(2), LOADING | STALE, "Lists the subcommands.")
        .docs(DocGroup::Server, "5.0.0", "O(1)"),
    Command::new("module|list", Exactly(2), ADMIN | NO_SCRIPT,
        "Returns an empty list, because this server does not load modules.")
        .docs(DocGroup::Server, "4.0.0", "O(N)").tips("nondeterministic_output_order"),
    Command::new("module|load", AtLeast(3), ADMIN | NO_SCRIPT | NO_ASYNC_LOADING, "Loads a module.")
        .unsupported()
        .docs(DocGroup::Server, "4.0.0", "O(1)").args("path [arg...]"),
    Command::new("module|loadex", AtLeast(3), ADMIN | NO_SCRIPT | NO_ASYNC_LOADING,
        "Loads a module with configuration.")
        .unsupported()
        .docs(DocGroup::Server, "7.0.0", "O(1)")
        .args("path [CONFIG=configs(name value)]... [ARGS=args(arg)...]"),
    Command::new("module|unload", Exactly(3), ADMIN | NO_SCRIPT | NO_ASYNC_LOADING, "Unloads a module.")
        .unsupported()
        .docs(DocGroup::Server, "4.0.0", "O(1)").args("name"),
];

#[rustfmt::skip]
pub(crate) const MODULE: Command =
    Command::new("module", AtLeast(2), LOADING | STALE, "Modules are not supported.")
        .docs(DocGroup::Server, "4.0.0", "Depends on the subcommand.")
        .subcommands(MODULE_SUBCOMMANDS);

#[rustfmt::skip]
pub(crate) const LOLWUT: Command =
    Command::new("lolwut", AtLeast(1), READONLY | FAST, "Shows art and the version.")
        .docs(DocGroup::Server, "5.0.0", "").args("[VERSION=version:int]");
