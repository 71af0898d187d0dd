//! The ACL users of the sentinel port: what the files define, and whether a restart would keep the current ones.

use super::Clients;
use crate::base::config::Secret;
use crate::base::config::sentinel::SentinelConfig;
use crate::base::session::acl::{Acl, Order};
use crate::daemon::sentinel::security::secrets::Secrets;

/// Replaces the users with those of the `aclfile`, or else adds those of the configuration.
fn load(acl: &mut Acl, config: &SentinelConfig, secrets: &Secrets) -> Result<(), String> {
    match &secrets.users {
        Some(text) => {
            acl.has_file = true;
            acl.load(text.expose(), "aclfile")?;
        }
        None => acl.define(config.users.iter().map(|line| line.0.as_str()))?,
    }
    apply_requirepass(acl, config, secrets.requirepass.as_ref())
}

/// The line of the default user may be missing, say `nopass`, or hold a password from before a rotation, so
/// `requirepass-file` replaces its passwords. The `requirepass` of a sentinel.conf only adds to them, because Redis
/// Sentinel leaves that directive in the file after `ACL SETUSER default`, and then follows the line.
fn apply_requirepass(
    acl: &mut Acl,
    config: &SentinelConfig,
    password: Option<&Secret>,
) -> Result<(), String> {
    let Some(password) = password.map(Secret::expose_bytes) else { return Ok(()) };
    if config.requirepass_file.is_some() {
        acl.set_default_password(Some(&password));
        return Ok(());
    }
    acl.set_user("default", &[[b">".as_slice(), &password].concat()])
}

impl Clients {
    pub(in crate::daemon::sentinel) fn load_users(
        &mut self,
        config: &SentinelConfig,
        secrets: &Secrets,
    ) -> Result<(), String> {
        load(&mut self.hub.auth.acl, config, secrets)?;
        self.hub.kill_where(|session| self.hub.is_forbidden(session));
        Ok(())
    }

    /// Completes ACL LOAD or ACL SAVE. The error is the reply.
    pub(super) fn acl_file_done(
        &mut self,
        order: &Order,
        result: Result<String, String>,
        config: &SentinelConfig,
        password: Option<&Secret>,
    ) -> Result<(), String> {
        self.hub.acl_file_done(order, result)?;
        if *order != Order::Load {
            return Ok(());
        }
        apply_requirepass(&mut self.hub.auth.acl, config, password).map_err(|why| format!("ERR {why}"))
    }

    pub(super) fn users_text(&self) -> String {
        self.hub.auth.acl.text()
    }

    /// A user that a start with these files would define differently.
    pub(super) fn unsaved_user(&self, config: &SentinelConfig, secrets: &Secrets) -> Option<String> {
        let (current, mut next) = (&self.hub.auth.acl, Acl::default());
        // The sentinel does not keep a file that it cannot load.
        load(&mut next, config, secrets).ok()?;
        let access = |acl: &Acl, name: &str| {
            // A start gives the password to a disabled default user too, which admits no client.
            let mut user = acl.user(name)?.clone();
            if name == "default" && !user.enabled {
                user.set_password(None);
            }
            Some(user.text().replace(" sanitize-payload", ""))
        };
        let mut names = current.users().chain(next.users()).map(|user| &user.name);
        names.find(|name| access(current, name) != access(&next, name)).cloned()
    }
}
