//! Restarts of the sentinel inside its process, for the changes to its log that a takeover by the standby site needs. An
//! operator could make the same changes to a stopped sentinel, but would have to log in to every host.

use crate::base::config::sentinel::SentinelConfig;
use crate::base::model::{Address, NodeId};
use crate::sentinel::io::Fatal;
use crate::sentinel::io::raft_log;
use crate::sentinel::io::recover::Recovery;
use slog::{Logger, error, warn};

pub(crate) enum Restart {
    /// Make this sentinel the only member of its fleet.
    Takeover,
    /// Another sentinel has done that, and may be at one of these addresses.
    Rejoin { id: NodeId, members: Vec<Address> },
}

impl Restart {
    /// Changes the closed log, and the configuration for the next start.
    pub(crate) fn prepare(self, config: &mut SentinelConfig, logger: &Logger) -> Result<(), Fatal> {
        match self {
            Restart::Takeover => match recover(config) {
                Ok(old_log) => {
                    warn!(logger, "taking over from the main site"; "old_log" => %old_log.display())
                }
                Err(why) => error!(logger, "the takeover was refused: {}", why),
            },
            Restart::Rejoin { id, members } => {
                let old_log = raft_log::set_aside_superseded(&config.dir).map_err(Fatal::from_error)?;
                warn!(logger, "rejoining the recovered fleet with an empty log"; "old_log" => %old_log.display());
                // A sentinel that joins never helps to form a second fleet.
                (config.id, config.join, config.bootstrap_expect) = (id, members, None);
            }
        }
        Ok(())
    }
}

fn recover(config: &SentinelConfig) -> Result<std::path::PathBuf, Fatal> {
    let recovery = Recovery::prepare(config.clone())?;
    recovery.check_others()?;
    recovery.store()
}
