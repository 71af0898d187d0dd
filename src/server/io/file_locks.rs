//! Lock files for the files that a data server writes: the AOF while it is enabled, and the RDB snapshot
//! while save points are configured.
//!
//! As with Redis, servers may share a directory if they write different files. With a shared file, each would
//! treat the other's data as corrupt or as its own. Locks are held until the process exits.

use crate::base::config::server::ServerConfig;
use crate::io::disk::claim::Claim;
use parking_lot::Mutex;
use slog::{Logger, warn};
use std::path::PathBuf;

pub(crate) struct Claims {
    /// `None` means that locking failed and a warning was logged.
    held: Mutex<Vec<(PathBuf, Option<Claim>)>>,
    logger: Logger,
}

impl Claims {
    pub(crate) fn new(logger: &Logger) -> Claims {
        Claims { held: Mutex::default(), logger: logger.clone() }
    }

    /// Locks every file that this configuration writes automatically. An error holds the directive and the
    /// reason.
    pub(crate) fn take(&self, config: &ServerConfig) -> Result<(), (&'static str, String)> {
        if config.aof.enabled {
            self.take_log(config).map_err(|why| ("appendonly", why))?;
        }
        if !config.save.is_empty() {
            let file = config.dir.join(&config.dbfilename);
            self.take_one(config.dir.join(format!("{}.lock", config.dbfilename)), || {
                format!(
                    "{} is in use by another running server, and the two would overwrite each other's \
                     data; stop that server, or start this one with another --dir or --dbfilename, or with \
                     --save \"\"",
                    file.display()
                )
            })
            .map_err(|why| ("save", why))?;
        }
        Ok(())
    }

    /// Locks the AOF. BGREWRITEAOF needs this even with `appendonly no`.
    pub(crate) fn take_log(&self, config: &ServerConfig) -> Result<(), String> {
        let folder = super::aof_start::folder(config);
        self.take_one(folder.lock_path(), || {
            format!(
                "the append-only file in {} belongs to another running server, and sharing would corrupt \
                 it; stop that server, or start this one with another --dir or --appendfilename",
                folder.dir().display()
            )
        })
    }

    fn take_one(&self, path: PathBuf, refusal: impl FnOnce() -> String) -> Result<(), String> {
        let mut held = self.held.lock();
        if held.iter().any(|(known, _)| *known == path) {
            return Ok(());
        }
        let claim = match Claim::take(&path) {
            Ok(None) => return Err(refusal()),
            Ok(claim) => claim,
            // A read-only directory or a file system without locks must not prevent start-up.
            Err(error) => {
                warn!(
                    self.logger,
                    "{} cannot be locked ({error}): a second server that writes the same files would not be noticed",
                    path.display()
                );
                None
            }
        };
        held.push((path, claim));
        Ok(())
    }
}
