//! Finds the changes that a restart would undo although CONFIG REWRITE or ACL SAVE has written its file, because a
//! password file, a variable or the group takes precedence over that file.

use super::GroupState;
use super::definition::{Definition, Passwords};
use crate::base::config::Secret;
use crate::base::config::server::share_users::ShareUsers;
use crate::base::config::server::{Directive, ServerConfig, directives};
use crate::server::context::Context;
use std::path::Path;

/// Returns the password that a start would now read from a file, if that is known.
type ReadPassword<'a> = &'a dyn Fn(&Path) -> Option<String>;

impl GroupState {
    /// Call it with the arguments of a CONFIG SET that has succeeded.
    pub(crate) fn on_config_set(&mut self, pairs: &[&[u8]]) {
        let rows =
            pairs.iter().step_by(2).filter_map(|name| directives::find(&String::from_utf8_lossy(name)));
        self.set_at_runtime.extend(rows.map(|row| row.name));
    }

    /// The error is the reply to CONFIG REWRITE. As in Redis, the users of an `aclfile` are left to ACL SAVE.
    pub(crate) fn check_rewritten(&self, cx: &Context, read: ReadPassword<'_>) -> Result<(), String> {
        let mut rows = self.set_at_runtime.iter().filter_map(|name| directives::find(name));
        match rows.find_map(|row| self.unsaved_directive(&cx.config, row, read)) {
            Some(loss) => Err(refusal(&loss)),
            None if cx.config.aclfile.is_none() => self.check_saved_users(cx, read),
            None => Ok(()),
        }
    }

    /// The error is the reply to ACL SAVE.
    pub(crate) fn check_saved_users(&self, cx: &Context, read: ReadPassword<'_>) -> Result<(), String> {
        let will_share = self.settings.files().stock.share_users != ShareUsers::No;
        if let Some(name) = self.users.first_unshared_change(&self.state).filter(|_| will_share) {
            return Err(refusal(&format!(
                "give '{name}' the group's definition again; set share-users to yes and wait until the group has \
                 the change, or put `share-users no` into the configuration file"
            )));
        }
        let mut next = cx.config.clone();
        let Some(path) = &cx.config.requirepass_file else { return Ok(()) };
        if self.set_at_runtime.contains("requirepass") {
            next.requirepass = read(path).map(Secret::new);
        }
        let (Some(password), Some(default)) = (&next.requirepass, cx.hub.auth.acl.user("default")) else {
            return Ok(());
        };
        let is_shared = |shared: Definition| {
            will_share
                && shared.passwords != Passwords::Own
                && shared.passwords.apply_to(&next)
                && shared.user.has_passwords_of(default)
        };
        let is_kept = !default.enabled || default.lists_password(&password.expose_bytes());
        if is_kept || Definition::find(&self.state, "default").is_some_and(is_shared) {
            return Ok(());
        }
        Err(refusal(
            "replace the passwords of the default user with that of requirepass-file; write the new password into \
             that file",
        ))
    }

    fn unsaved_directive(
        &self,
        config: &ServerConfig,
        row: &Directive,
        read: ReadPassword<'_>,
    ) -> Option<String> {
        let (name, value) = (row.name, (row.get)(config));
        let password_file = match name {
            "requirepass" => config.requirepass_file.as_ref(),
            "masterauth" => config.masterauth_file.as_ref(),
            _ => None,
        };
        if let Some(path) = password_file {
            return (read(path)? != value).then(|| {
                format!("take {name} from {name}-file; write the new password into {}", path.display())
            });
        }
        if let Some((_, shared)) = self.state.setting_values().find(|(other, _)| *other == name) {
            return (shared != value)
                .then(|| format!("take {name} from the group; use `vedette config set`"));
        }
        (config.environment.value_of(name)? != value)
            .then(|| format!("take {name} from a VEDETTE_SERVER_ variable; change that variable"))
    }
}

fn refusal(loss: &str) -> String {
    format!("ERR the file was written, but the next start would {loss}")
}
