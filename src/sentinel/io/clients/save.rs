//! ACL LOAD, ACL SAVE and SENTINEL FLUSHCONFIG. A request to save fails if a restart would undo a change. The Raft log
//! is on disk before a command is answered, so only the users and the log level can be unsaved.

use crate::base::config::Secret;
use crate::base::session::acl::Order;
use crate::base::stdx::text::one_line;
use crate::io::process::logging;
use crate::io::secrets::acl_file;
use crate::sentinel::io::{PasswordConflict, Shell};

pub(super) fn reply(result: Result<(), String>) -> Vec<u8> {
    result.map_or_else(|error| format!("-{}\r\n", one_line(&error)), |()| "+OK\r\n".to_owned()).into_bytes()
}

impl Shell {
    /// The error is the reply.
    pub(super) fn access_acl_file(&mut self, order: &Order) -> Result<(), String> {
        let config = self.core.config();
        let result = match order {
            // The file may belong to the Redis Sentinel that is being observed.
            Order::Save { .. } if config.observe => {
                Err("this sentinel only observes and does not write its aclfile".to_owned())
            }
            Order::Save { .. } => acl_file::execute(config.aclfile.as_deref(), order, &self.logger),
            Order::Load => acl_file::execute(config.aclfile.as_deref(), order, &self.logger)
                .and_then(|text| PasswordConflict::check(config, Some(&text)).map(|()| text)),
        };
        let text = match order {
            Order::Save { text } => text.clone(),
            Order::Load => result.clone().unwrap_or_default(),
        };
        self.clients.acl_file_done(order, result, self.secrets.requirepass.as_ref())?;
        // Otherwise the file watcher would reload this content, and drop the users that were set meanwhile.
        let conflict = PasswordConflict::check(config, Some(&text));
        self.secrets.users = Some(Secret::new(text));
        conflict
            .map_err(|why| format!("ERR the file was written, but the next start would refuse it: {why}"))?;
        if *order != Order::Load
            && self.clients.unsaved_user(config, &self.secrets).is_some_and(|it| it == "default")
        {
            let key = if config.requirepass_file.is_some() { "requirepass-file" } else { "requirepass" };
            return Err(format!(
                "ERR the file was written, but the next start would take the default user's password from {key}; \
                 change it there"
            ));
        }
        Ok(())
    }

    /// The error is the reply.
    pub(super) fn flush_config(&mut self) -> Result<(), String> {
        let config = self.core.config();
        if let Some(name) = self.clients.unsaved_user(config, &self.secrets) {
            if config.aclfile.is_none() {
                return Err(format!(
                    "ERR a restart would undo the change of user '{name}', because a sentinel never writes its \
                     configuration file; define the user there, or name an aclfile there"
                ));
            }
            self.access_acl_file(&Order::Save { text: self.clients.users_text() })?;
        }
        match self.clients.configured_log_level.filter(|level| *level != logging::level_name()) {
            Some(level) => Err(format!(
                "ERR a restart would return to loglevel {level}, because a sentinel never writes its configuration \
                 file; start it with --log-level, or set that level again"
            )),
            None => Ok(()),
        }
    }
}
