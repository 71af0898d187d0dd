//! Fuzzes the arguments of `SENTINEL CLUSTER`.

use super::Verdict;
use vedette::base::stdx::Rng;
use vedette::sentinel::Command;
use vedette::sentinel::fleet::command::ClusterCommand;

/// A command is refused with a one-line error, or reaches the leader unchanged.
pub(super) fn cluster_command(input: &[u8], _: &mut Rng) -> Verdict {
    let text = String::from_utf8_lossy(input);
    match ClusterCommand::from_client(&text.split(' ').collect::<Vec<_>>()) {
        Err(error) if error.starts_with("ERR ") && !error.contains(['\r', '\n']) => Ok(()),
        Err(error) => Err(format!("a malformed error: {error:?}")),
        Ok((command, _)) => {
            let command = Command::Cluster(command);
            match Command::parse(&command.words()) {
                Some(forwarded) if forwarded == command => Ok(()),
                other => Err(format!("{command:?} is forwarded as {other:?}")),
            }
        }
    }
}
