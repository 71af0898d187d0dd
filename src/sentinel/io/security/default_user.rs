//! A sentinel.conf whose `requirepass` disagrees with its definition of the default user. Redis Sentinel writes
//! such a file after `ACL SETUSER default`, and then ignores `requirepass`. An operator leaves the same file by
//! editing `requirepass`, because Vedette never rewrites the `user` line. Either password may therefore be the
//! revoked one, and a sentinel refuses the file.

use crate::base::config::sentinel::SentinelConfig;
use crate::base::config::sentinel_conf::InlineSecrets;
use crate::base::session::acl::Acl;
use crate::io::secrets::acl_file;

/// What the `user default` line or the `aclfile` defines.
#[derive(Clone, Copy)]
pub(crate) enum PasswordConflict {
    NoPassword,
    OtherPasswords,
    /// That of `requirepass`, and more.
    FurtherPasswords,
}

impl PasswordConflict {
    /// Also `None` if the users cannot be read, which is reported elsewhere.
    pub(crate) fn find(config: &SentinelConfig) -> Option<Self> {
        config.inline.requirepass.as_ref()?;
        let aclfile = config.aclfile.as_deref().map(acl_file::read).transpose().ok()?;
        Self::find_with(config, aclfile.as_deref())
    }

    /// Fails if a sentinel may not load its users. `aclfile` is the text of that file.
    pub(in crate::sentinel::io) fn check(
        config: &SentinelConfig,
        aclfile: Option<&str>,
    ) -> Result<(), String> {
        let refusal = Self::find_with(config, aclfile).and_then(|conflict| conflict.refusal(config));
        refusal.map_or(Ok(()), |why| Err(format!("requirepass: {why}")))
    }

    fn find_with(config: &SentinelConfig, aclfile: Option<&str>) -> Option<Self> {
        let password = config.inline.requirepass.as_ref().filter(|_| config.requirepass_file.is_none())?;
        let password = password.expose_bytes();
        // The order in which Redis applies them.
        let mut acl = Acl::default();
        acl.set_default_password(Some(&password));
        match aclfile {
            Some(text) => acl.load(text, "aclfile").ok()?,
            None => acl.define(config.users.iter().map(|line| line.0.as_str())).ok()?,
        }
        let user = acl.user("default").filter(|user| user.enabled)?;
        if user.no_password {
            Some(PasswordConflict::NoPassword)
        } else if !user.lists_password(&password) {
            Some(PasswordConflict::OtherPasswords)
        } else {
            (user.hashes().count() > 1).then_some(PasswordConflict::FurtherPasswords)
        }
    }

    /// Why a sentinel does not run with this `requirepass`. `nopass` has no password that could be the newer one.
    pub(crate) fn refusal(self, config: &SentinelConfig) -> Option<String> {
        let place = config.aclfile.as_ref().map(|path| format!(" in {}", path.display())).unwrap_or_default();
        (!matches!(self, PasswordConflict::NoPassword)).then(|| {
            format!(
                "the `user default` line{place} has other passwords, so one of the two is outdated; delete the \
                 `requirepass` line to keep the passwords that Redis Sentinel accepts, or else give the \
                 `user default` line only the password of `requirepass`"
            )
        })
    }

    /// For a conflict that is not refused.
    pub(crate) fn note(self) -> Option<String> {
        matches!(self, PasswordConflict::NoPassword).then(|| {
            "requirepass: the default user needs this password, whereas Redis Sentinel follows the `user default` \
             line or the aclfile, and requires no password; remove `requirepass` unless your clients send it"
                .to_owned()
        })
    }

    /// Keeps the passwords that Redis Sentinel accepts, unless that would turn authentication off. For a file that
    /// Redis Sentinel still runs from.
    pub(crate) fn resolve(self, secrets: &mut InlineSecrets, left_out: &mut Vec<String>) {
        if matches!(self, PasswordConflict::NoPassword) {
            return;
        }
        let password = secrets.requirepass.take();
        if matches!(self, PasswordConflict::FurtherPasswords) && secrets.sentinel_pass.is_none() {
            // Drills and health checks still need it to log in.
            secrets.sentinel_pass = password;
        }
        left_out.push(
            "requirepass: the passwords of the `user default` line or the aclfile replace it, as in Redis Sentinel"
                .to_owned(),
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::config::sentinel_conf;

    #[test]
    fn import_keeps_the_passwords_that_redis_accepts() {
        let join = vec!["127.0.0.1:26379".parse().unwrap()];
        let fleet = sentinel_conf::Fleet { id: Some(1), join, ..Default::default() };
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("users.acl");
        std::fs::write(&path, "user default on >new +@all\n").unwrap();
        let aclfile = format!("aclfile {}", path.display());
        for (line, is_reported, is_required, is_login) in [
            ("user app on >new", false, true, false),
            ("user default on >old +@all", false, true, false),
            ("user default off", false, true, false),
            ("user default on nopass +@all", true, true, false),
            ("user default on >new +@all", true, false, false),
            ("user default on >old >new +@all", true, false, true),
            (aclfile.as_str(), true, false, false),
        ] {
            let text = format!("bind 127.0.0.1\nrequirepass old\n{line}\n");
            let (config, _) = sentinel_conf::read(&text, &fleet, None).unwrap();
            let mut import = sentinel_conf::import(&text, &fleet).unwrap();
            if let Some(conflict) = PasswordConflict::find(&config) {
                conflict.resolve(&mut import.secrets, &mut import.left_out);
                import.notes.extend(conflict.note());
            }
            assert_eq!(import.notes.len() + import.left_out.len(), usize::from(is_reported), "{line}");
            assert_eq!(import.secrets.requirepass.is_some(), is_required, "{line}");
            assert_eq!(import.secrets.sentinel_pass.is_some(), is_login, "{line}");
        }
    }
}
