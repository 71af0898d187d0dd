//! The ACL users of the sentinel port: what the files define, and whether a restart would keep the current ones.

use super::Clients;
use crate::base::config::Secret;
use crate::base::config::sentinel::SentinelConfig;
use crate::base::session::acl::{Acl, Order};
use crate::sentinel::io::PasswordConflict;
use crate::sentinel::io::security::secrets::Secrets;

/// Replaces the users with those of the `aclfile`, or else adds those of the configuration.
fn load(acl: &mut Acl, config: &SentinelConfig, secrets: &Secrets) -> Result<(), String> {
    match &secrets.users {
        Some(text) => {
            acl.has_file = true;
            acl.load(text.expose(), "aclfile")?;
        }
        None => acl.define(config.users.iter().map(|line| line.0.as_str()))?,
    }
    apply_requirepass(acl, secrets.requirepass.as_ref());
    Ok(())
}

/// The line of the default user may be missing, say `nopass`, or hold a password that the operator has replaced in
/// `requirepass-file` since ACL SAVE wrote it.
fn apply_requirepass(acl: &mut Acl, password: Option<&Secret>) {
    if let Some(password) = password {
        acl.set_default_password(Some(&password.expose_bytes()));
    }
}

impl Clients {
    pub(in crate::sentinel::io) fn load_users(
        &mut self,
        config: &SentinelConfig,
        secrets: &Secrets,
    ) -> Result<(), String> {
        PasswordConflict::check(config, secrets.users.as_ref().map(Secret::expose))?;
        load(&mut self.hub.auth.acl, config, secrets)?;
        self.hub.kill_where(|session| self.hub.is_forbidden(session));
        Ok(())
    }

    /// Completes ACL LOAD or ACL SAVE. The error is the reply.
    pub(super) fn acl_file_done(
        &mut self,
        order: &Order,
        result: Result<String, String>,
        password: Option<&Secret>,
    ) -> Result<(), String> {
        self.hub.acl_file_done(order, result)?;
        if *order == Order::Load {
            apply_requirepass(&mut self.hub.auth.acl, password);
        }
        Ok(())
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
