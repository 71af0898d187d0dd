//! Decides which password goes into which file. A login that uses the data password shares its file, so that
//! `vedette rotate` changes both.

use super::redis_conf::RedisConf;
use super::users::DefaultLogin;
use crate::base::config::Secret;
use crate::base::config::edit::Setting;
use crate::client::Failure;
use crate::deploy::config_files::import::fits_in_file;
use crate::deploy::config_files::installed::INSTALLED;
use crate::deploy::init::passwords::DATA;

/// A sentinel's login to the servers of a group: the user, if one is named, and the password.
pub(super) type GroupLogin = (Option<String>, Secret);

pub(super) struct Logins {
    pub(super) kind: DefaultLogin,
    /// `None` if the servers need none, or if the old files have only its hash.
    pub(super) data_password: Option<Secret>,
    /// The user to whom the data password belongs, unless that is the default user.
    pub(super) data_user: Option<String>,
    /// The other passwords, by the name of their file under `secrets/`.
    pub(super) files: Vec<(String, Secret)>,
}

impl Logins {
    pub(super) fn new(redis: &RedisConf, of_sentinels: Option<&GroupLogin>, given: Option<&Secret>) -> Self {
        let (kind, config) = (redis.users.login(), &redis.config);
        let (user, password) = of_sentinels.map(|(user, password)| (user.clone(), password)).unzip();
        let (data_password, data_user) = match kind {
            DefaultLogin::Open => (None, None),
            DefaultLogin::Refused => (password, user.flatten()),
            DefaultLogin::Password => {
                let candidates = [given, config.requirepass.as_ref(), password, config.masterauth.as_ref()];
                (redis.users.password(&candidates), None)
            }
        };
        Logins { kind, data_password: data_password.cloned(), data_user, files: Vec::new() }
    }

    /// The installed path of the file with `password`, which is `name` unless it is the data password.
    pub(super) fn file(&mut self, name: &str, password: &Secret) -> String {
        if self.data_password.as_ref() == Some(password) {
            return path(DATA);
        }
        self.files.push((name.to_owned(), password.clone()));
        path(name)
    }

    /// How a bundled server's logins differ from those of a new fleet.
    pub(super) fn server_settings(&mut self, redis: &RedisConf) -> Vec<Setting<'static>> {
        let (config, has_password) = (&redis.config, self.kind == DefaultLogin::Password);
        let mut settings = Vec::new();
        if !has_password {
            settings.extend([("requirepass-file", None), ("requirepass-extra-file", None)]);
        }
        if self.kind == DefaultLogin::Open {
            settings.push(("protected-mode", Some("no".to_owned())));
        }
        if !has_password || config.masteruser.is_some() {
            let file = config.masterauth.as_ref().map(|password| self.file("masterauth.pass", password));
            settings.push(("masterauth-file", file));
        }
        settings
    }
}

fn path(name: &str) -> String {
    format!("{INSTALLED}/secrets/{name}")
}

pub(super) fn check_storable(name: &str, password: &Secret) -> Result<(), Failure> {
    if fits_in_file(password.expose()) && !password.expose().contains(['\r', '\n']) {
        return Ok(());
    }
    Err(Failure::usage(format!(
        "the password for secrets/{name} has a line break, a byte order mark, or white space at one end, which a \
         password file cannot hold; change that password first"
    )))
}
