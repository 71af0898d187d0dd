//! Reads the secret files named in the configuration, at start-up and whenever they change. A file that other
//! users can read is accepted with a warning.

use crate::base::config::Secret;
use crate::base::config::http_users::HttpUser;
use crate::base::config::secret_warnings;
use crate::base::config::sentinel::SentinelConfig;
use crate::base::model::auth::Auth;
use crate::io::process::clock;
use crate::io::secrets::acl_file;
use crate::io::secrets::secret_file::{
    PasswordList, check_complete, read, read_password, read_password_list,
};
use crate::sentinel::Input;
use crate::sentinel::io::delivery::alert_sender::WebhookSecrets;
use crate::sentinel::io::lifecycle::start;
use crate::sentinel::io::{Fatal, Shell};
use slog::{Logger, error, info, warn};
use std::collections::BTreeMap;

#[derive(Clone, Debug, Default)]
pub(crate) struct Secrets {
    pub cluster: Option<Secret>,
    /// The peer handshake uses the key for observe mode.
    pub observes: bool,
    pub requirepass: Option<Secret>,
    pub requirepass_extra: PasswordList,
    /// The password that this sentinel uses as a client of other sentinels.
    pub sentinel_pass: Option<Secret>,
    /// By group name. The empty name stands for groups that are not in the configuration file.
    pub masters: BTreeMap<String, Auth>,
    /// By webhook name.
    pub webhooks: BTreeMap<String, WebhookSecrets>,
    /// The text of `aclfile`.
    pub users: Option<Secret>,
    /// The HTTP users, each with its secret.
    pub http_users: Vec<(HttpUser, Secret)>,
}

impl Secrets {
    pub(crate) fn read(config: &SentinelConfig, logger: &Logger) -> Result<Self, String> {
        for warning in secret_warnings::of_sentinel(config) {
            warn!(logger, "{warning}");
        }
        let optional = |key: &str, path: &Option<std::path::PathBuf>| {
            path.as_deref().map(|path| read_password(key, path, logger)).transpose()
        };
        let cluster =
            config.cluster_secret_file.as_deref().map(|path| read("cluster-secret-file", path, logger));
        let mut masters = BTreeMap::new();
        for master in &config.masters {
            if let Some((user, password)) = config.inline.masters.get(&master.name) {
                let auth = Auth { user: user.clone(), password: password.expose().to_owned(), command: None };
                masters.insert(master.name.clone(), auth);
            }
            let key = format!("auth-pass-file of '{}'", master.name);
            if let Some(password) = optional(&key, &master.auth_pass_file)? {
                let auth = Auth {
                    user: master.auth_user.clone(),
                    password: password.expose().to_owned(),
                    command: None,
                };
                masters.insert(master.name.clone(), auth);
            }
        }
        if let Some(password) = optional("auth-pass-file", &config.auth_pass_file)? {
            let auth = Auth {
                user: config.auth_user.clone(),
                password: password.expose().to_owned(),
                command: None,
            };
            for name in config.masters.iter().map(|master| master.name.as_str()).chain([""]) {
                masters.entry(name.to_owned()).or_insert_with(|| auth.clone());
            }
        }
        let mut http_users = Vec::new();
        for user in &config.http_users {
            let key = format!("secret-file of the http user '{}'", user.name);
            http_users.push((user.clone(), read(&key, &user.secret_file, logger)?));
        }
        let mut webhooks = BTreeMap::new();
        for webhook in &config.webhooks {
            let secrets = WebhookSecrets::read(webhook, |key, path| {
                read(&format!("{key} of the webhook '{}'", webhook.name), path, logger)
            });
            webhooks.insert(webhook.name.clone(), secrets?);
        }
        let users = config.aclfile.as_deref().map(|path| acl_file::read_checked(path, logger));
        let extra = config.requirepass_extra_file.as_deref();
        let extra = extra.map(|path| read_password_list("requirepass-extra-file", path, logger));
        let requirepass_extra = extra.transpose()?.unwrap_or_default();
        let requirepass = optional("requirepass-file", &config.requirepass_file)?;
        if let Some(password) = &requirepass {
            check_complete("requirepass-file", password, &requirepass_extra.passwords)?;
        }
        Ok(Secrets {
            requirepass_extra,
            webhooks,
            http_users,
            users: users.transpose().map_err(|why| format!("aclfile: {why}"))?.map(Secret::new),
            cluster: cluster.transpose()?,
            observes: config.observe,
            sentinel_pass: optional("sentinel-pass-file", &config.sentinel_pass_file)?
                .or_else(|| config.inline.sentinel_pass.clone()),
            requirepass: requirepass.or_else(|| config.inline.requirepass.clone()),
            masters,
        })
    }
}

impl Secrets {
    /// The files that `read` reads.
    pub(crate) fn paths(config: &SentinelConfig) -> Vec<std::path::PathBuf> {
        let masters = config.masters.iter().filter_map(|master| master.auth_pass_file.clone());
        let users = config.http_users.iter().map(|user| user.secret_file.clone());
        let webhooks = config.webhooks.iter().flat_map(WebhookSecrets::paths);
        let own = [
            &config.cluster_secret_file,
            &config.requirepass_file,
            &config.requirepass_extra_file,
            &config.sentinel_pass_file,
            &config.auth_pass_file,
            &config.aclfile,
        ];
        own.into_iter().flatten().cloned().chain(masters).chain(users).chain(webhooks).collect()
    }

    pub(crate) fn http_users(&self) -> Vec<crate::io::net::http::access::User> {
        let user = |(user, secret): &(HttpUser, Secret)| crate::io::net::http::access::User {
            name: user.name.clone(),
            secret: secret.clone(),
            right: user.may,
        };
        self.http_users.iter().map(user).collect()
    }
}

impl Shell {
    /// Applies reloaded secrets to every component that uses them.
    pub(crate) fn apply_secrets(&mut self, mut reloaded: Secrets) -> Result<(), Fatal> {
        let mut changed_keys = Vec::new();
        if reloaded.cluster != self.secrets.cluster {
            match start::cluster_secret(&reloaded) {
                Ok(secret) => {
                    self.peers.set_secret(secret);
                    changed_keys.push("cluster-secret-file");
                }
                Err(why) => {
                    error!(self.logger, "{}; keeping the previous cluster secret", why);
                    // Passwords are encrypted with this secret, so one rejected for peer links must not be
                    // used for them either.
                    reloaded.cluster = self.secrets.cluster.clone();
                }
            }
        }
        if reloaded.requirepass != self.secrets.requirepass {
            self.clients.set_password(reloaded.requirepass.as_ref());
            changed_keys.push("requirepass-file");
        }
        if let Some(why) = &reloaded.requirepass_extra.incomplete {
            error!(self.logger, "{}; keeping the previous passwords", why);
            reloaded.requirepass_extra = self.secrets.requirepass_extra.clone();
        } else if reloaded.requirepass_extra != self.secrets.requirepass_extra {
            self.clients.set_extra_passwords(&reloaded.requirepass_extra.passwords);
            changed_keys.push("requirepass-extra-file");
        }
        if reloaded.sentinel_pass != self.secrets.sentinel_pass {
            changed_keys.push("sentinel-pass-file");
        }
        if reloaded.users != self.secrets.users {
            match self.clients.load_users(self.core.config(), &reloaded) {
                Ok(()) => changed_keys.push("aclfile"),
                Err(why) => error!(self.logger, "{}; keeping the previous users", why),
            }
        }
        if reloaded.http_users != self.secrets.http_users {
            self.http_auth.replace(reloaded.http_users());
            changed_keys.push("http-users");
        }
        if reloaded.masters != self.secrets.masters || reloaded.cluster != self.secrets.cluster {
            if reloaded.masters != self.secrets.masters {
                changed_keys.push("auth-pass-file");
            }
            let (by_group, cluster) = (reloaded.masters.clone(), reloaded.cluster.clone());
            let input = Input::Credentials { by_group, cluster };
            self.input(clock::now(), input)?;
            for problem in self.core.password_problems() {
                error!(self.logger, "{}", problem);
            }
        }
        for (webhook, secrets) in &mut reloaded.webhooks {
            let Some(old) = self.secrets.webhooks.get(webhook).filter(|old| **old != *secrets) else {
                continue;
            };
            match self.alerts.reload(webhook, secrets) {
                Ok(warning) => {
                    warning.iter().for_each(|warning| warn!(self.logger, "{}", warning));
                    let changes = [
                        (secrets.signing != old.signing, "secret-file of a webhook"),
                        (secrets.url != old.url, "url-file of a webhook"),
                        (secrets.key != old.key, "key-file of a webhook"),
                        (secrets.proxy != old.proxy, "proxy-file of a webhook"),
                        (secrets.headers != old.headers, "header-files of a webhook"),
                    ];
                    changed_keys
                        .extend(changes.into_iter().filter_map(|(changed, key)| changed.then_some(key)));
                }
                Err(why) => {
                    error!(self.logger, "{}; keeping the previous secrets", why);
                    secrets.clone_from(old);
                }
            }
        }
        if changed_keys.is_empty() {
            info!(self.logger, "secrets are unchanged");
        } else {
            info!(self.logger, "new secrets loaded: {}", changed_keys.join(", "));
        }
        self.drills.renew(&reloaded);
        self.secrets = reloaded;
        Ok(())
    }
}
