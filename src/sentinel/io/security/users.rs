//! Validates a sentinel's ACL users before it listens. Used by `vedette check` and at start-up.

use crate::base::config::ConfigError;
use crate::base::config::sentinel::SentinelConfig;
use crate::base::session::acl::Acl;
use crate::io::secrets::acl_file;

/// Returns the errors in `aclfile` or, without one, in `users`. An unreadable file is reported elsewhere.
pub(crate) fn check_users(config: &SentinelConfig) -> Vec<ConfigError> {
    if let Some(path) = &config.aclfile {
        let text = acl_file::read(path).unwrap_or_default();
        let refused = Acl::default().load(&text, &path.display().to_string()).err();
        return refused.into_iter().map(|why| ConfigError::key("aclfile", why)).collect();
    }
    let lines = || config.users.iter().map(|line| line.0.as_str());
    let alone = |(index, line): (usize, &str)| {
        let why = Acl::default().define([line]).err()?;
        Some(ConfigError::key(format!("users[{index}]"), why))
    };
    let wrong: Vec<ConfigError> = lines().enumerate().filter_map(alone).collect();
    if !wrong.is_empty() {
        return wrong;
    }
    // Each line is valid alone, but a user may be defined twice.
    let together = Acl::default().define(lines()).err();
    together.into_iter().map(|why| ConfigError::key("users", why)).collect()
}

/// Whether clients must log in. True if the users cannot be read, which is reported elsewhere.
pub(crate) fn requires_password(config: &SentinelConfig) -> bool {
    let mut acl = Acl::default();
    let loaded = match &config.aclfile {
        Some(path) => acl_file::read(path).and_then(|text| acl.load(&text, "aclfile")),
        None => acl.define(config.users.iter().map(|line| line.0.as_str())),
    };
    let has_password = config.requirepass_file.is_some() || config.inline.requirepass.is_some();
    has_password || loaded.is_err() || acl.default_needs_password()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::config::sentinel::parse;

    fn errors(extra: &str) -> Vec<String> {
        let text = format!("id: 1\ndir: /x\npeers: [{{ id: 1, address: \"127.0.0.1:1\" }}]\n{extra}\n");
        check_users(&parse(&text).unwrap()).iter().map(ToString::to_string).collect()
    }

    #[test]
    fn invalid_rules_are_reported_without_passwords() {
        assert_eq!(errors("users: [\"default off\", \"app on >hunter2 ~* &* +@all\"]"), Vec::<String>::new());
        let wrong = errors("users: [\"app on +foo\", \"ops on ~*\", \"new on >hunter2 nonsense\"]");
        assert_eq!(wrong.len(), 2, "{wrong:?}");
        assert!(wrong[0].starts_with("users[0]: user 'app': ") && wrong[0].contains("+foo"), "{wrong:?}");
        assert!(wrong[1].starts_with("users[2]: ") && !wrong[1].contains("hunter2"), "{wrong:?}");
        let twice = errors("users: [\"app on\", \"app off\"]");
        assert!(twice.len() == 1 && twice[0].starts_with("users: user 'app'"), "{twice:?}");
    }

    #[test]
    fn aclfile_is_validated_as_at_startup() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("users.acl");
        std::fs::write(&path, "user default on nopass ~* &* +@all\nuser app on +foo\n").unwrap();
        let wrong = errors(&format!("aclfile: {}", path.display()));
        assert!(wrong.len() == 1 && wrong[0].contains("users.acl:2: user 'app'"), "{wrong:?}");
        assert_eq!(errors("aclfile: /no/such/file"), Vec::<String>::new());
    }
}
