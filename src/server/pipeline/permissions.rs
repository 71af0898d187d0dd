//! Gives the ACL the names and key positions of the data server's commands.

use crate::base::resp::command::Command;
use crate::base::session::PortCallbacks;
use crate::base::session::acl::catalogue;
use crate::data::commands::CommandError;

/// Looks up a command for callbacks that have no command table.
fn find(name: &[u8]) -> Option<&'static Command> {
    catalogue::command(catalogue::of_request(&[name])?).filter(|command| !command.spec.name.contains('|'))
}

pub(crate) fn port_callbacks() -> PortCallbacks {
    PortCallbacks {
        knows: Some(|name| find(name.as_bytes()).is_some()),
        keys: Some(|argv| match find(argv.first().copied().unwrap_or_default()) {
            Some(command) if command.spec.arity.accepts(argv.len()) => {
                Ok(command.key_positions(argv).collect())
            }
            Some(command) => Err(CommandError::Arity(command.spec.name.to_owned()).to_string()),
            None => Ok(Vec::new()),
        }),
        entropy: None,
    }
}
