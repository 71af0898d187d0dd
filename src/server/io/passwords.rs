//! The data server's password files (`requirepass-file`, `requirepass-extra-file`, `masterauth-file`). They
//! are read at start-up, on SIGHUP and when they change.
//!
//! An invalid file is fatal at start-up; on reload the old password stays in use. Errors never include the
//! file's content.

use crate::base::config::Secret;
use crate::base::config::server::ServerConfig;
use crate::io::secrets::secret_file::{check_complete, read_password, read_password_list};
use crate::server::NewSecrets;
use slog::{Logger, warn};
use std::path::{Path, PathBuf};

const EXTRA_KEY: &str = "requirepass-extra-file";

/// The password files and their last content.
pub(crate) struct SecretFiles {
    requirepass: Option<(PathBuf, Secret)>,
    masterauth: Option<(PathBuf, Secret)>,
    extra: Option<(PathBuf, Vec<Secret>)>,
}

impl SecretFiles {
    /// Reads the files and stores the passwords in `config`.
    pub(crate) fn read_into(config: &mut ServerConfig, logger: &Logger) -> Result<Self, String> {
        if let Some(path) = &config.requirepass_extra_file {
            let list = read_password_list(EXTRA_KEY, path, logger)?;
            if let Some(why) = list.incomplete {
                warn!(logger, "{why}; ignoring that line");
            }
            config.requirepass_extra = list.passwords;
        }
        let extra = &config.requirepass_extra;
        let first = |key: &str, path: &Option<PathBuf>| {
            let read =
                |path: &PathBuf| Ok::<_, String>((path.clone(), read_complete(key, path, extra, logger)?));
            path.as_ref().map(read).transpose()
        };
        let files = SecretFiles {
            extra: config.requirepass_extra_file.clone().map(|path| (path, config.requirepass_extra.clone())),
            requirepass: first("requirepass-file", &config.requirepass_file)?,
            masterauth: first("masterauth-file", &config.masterauth_file)?,
        };
        let take = |own: &Option<(PathBuf, Secret)>, into: &mut Option<Secret>| {
            if let Some((_, secret)) = own {
                *into = Some(secret.clone());
            }
        };
        take(&files.requirepass, &mut config.requirepass);
        take(&files.masterauth, &mut config.masterauth);
        Ok(files)
    }

    /// Rereads the files. Returns the passwords that changed, and an error for each unusable file.
    pub(crate) fn reload(&mut self, logger: &Logger) -> (NewSecrets, Vec<String>) {
        let mut errors = Vec::new();
        let requirepass_extra = self.reload_extra(logger).unwrap_or_else(|why| {
            errors.push(format!("{why}; keeping the previous passwords"));
            None
        });
        let extra = self.extra.as_ref().map_or(&[][..], |(_, passwords)| passwords.as_slice());
        let mut again = |key: &str, own: &mut Option<(PathBuf, Secret)>| {
            let (path, known) = own.as_mut()?;
            match read_complete(key, path, extra, logger) {
                Ok(secret) if secret == *known => None,
                Ok(secret) => {
                    known.clone_from(&secret);
                    Some(secret)
                }
                Err(why) => {
                    errors.push(format!("{why}; keeping the previous password"));
                    None
                }
            }
        };
        let requirepass = again("requirepass-file", &mut self.requirepass);
        let masterauth = again("masterauth-file", &mut self.masterauth);
        (NewSecrets { requirepass, masterauth, requirepass_extra }, errors)
    }

    /// Returns the extra passwords if they changed.
    fn reload_extra(&mut self, logger: &Logger) -> Result<Option<Vec<Secret>>, String> {
        let Some((path, known)) = &mut self.extra else { return Ok(None) };
        let list = read_password_list(EXTRA_KEY, path, logger)?;
        if let Some(why) = list.incomplete {
            return Err(why);
        }
        let has_changed = list.passwords != *known;
        *known = list.passwords;
        Ok(has_changed.then(|| known.clone()))
    }

    pub(crate) fn paths(&self) -> impl Iterator<Item = PathBuf> + '_ {
        let single = self.requirepass.iter().chain(&self.masterauth).map(|(path, _)| path.clone());
        single.chain(self.extra.iter().map(|(path, _)| path.clone()))
    }
}

fn read_complete(key: &str, path: &Path, extra: &[Secret], logger: &Logger) -> Result<Secret, String> {
    let password = read_password(key, path, logger)?;
    check_complete(key, &password, extra)?;
    Ok(password)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reload_returns_changes_and_ignores_invalid_file() {
        let logger = Logger::root(slog::Discard, slog::o!());
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("pass");
        std::fs::write(&path, "one\n").unwrap();
        let mut config = ServerConfig { requirepass_file: Some(path.clone()), ..ServerConfig::default() };
        let mut files = SecretFiles::read_into(&mut config, &logger).unwrap();
        assert_eq!(config.requirepass.as_ref().map(Secret::expose), Some("one"));
        assert!(files.reload(&logger).0.is_empty());
        std::fs::write(&path, "\n").unwrap();
        let (changed, errors) = files.reload(&logger);
        assert!(changed.is_empty() && errors[0].contains("is empty"), "{errors:?}");
        std::fs::write(&path, "two\n").unwrap();
        let (changed, errors) = files.reload(&logger);
        assert_eq!((changed.requirepass.as_ref().map(Secret::expose), errors.len()), (Some("two"), 0));
    }
}
