//! Reads an old `redis.conf`, and turns it into the settings of the bundled servers.

use super::bind::Listeners;
use super::users::{self, Users};
use crate::base::config::Secret;
use crate::base::config::bind::Bind;
use crate::base::config::edit::{ConfigText, Setting, Syntax};
use crate::base::config::environment::Environment;
use crate::base::config::server::group_settings::{self, SettingError};
use crate::base::config::server::rewrite::{directive_name, quote_argument};
use crate::base::config::server::{ConfigFile, ServerConfig, directives};
use crate::client::Failure;
use crate::deploy::config_files::host;
use crate::deploy::init::choices::Choices;
use crate::deploy::init::topology::PlannedHost;
use crate::io::disk::config_files;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::rc::Rc;

/// Vedette's sentinels change these on a stock server, which then writes their values into its file.
const MANAGED: [&str; 3] = ["min-replicas-to-write", "min-replicas-max-lag", "repl-ping-replica-period"];
/// These are kept in another form.
const CONVERTED: [&str; 6] = ["requirepass", "masterauth", "aclfile", "user", "rename-command", "bind"];
const CERTIFICATES: [&str; 4] = ["tls-cert-file", "tls-key-file", "tls-ca-cert-file", "tls-replication"];
const LEFT_OUT: [(&[&str], &str); 9] = [
    (&["port", "tls-port"], "the bundled servers listen only on --bundled-port"),
    (&["replicaof"], "the sentinels assign the roles"),
    (&["replica-announce-ip"], "each server announces its name in --hosts"),
    (&["protected-mode"], "clients need a password unless you pass --no-data-password"),
    (&["dir", "dbfilename", "appendfilename", "appenddirname"], "the data is in /var/lib/vedette"),
    (&["daemonize", "supervised", "pidfile", "logfile"], "systemd runs the server and collects its log"),
    (&["unixsocket", "unixsocketperm", "unixsocketgroup"], "the bundled servers listen only on TCP"),
    (&["replica-read-only"], "replicas are always read-only"),
    (&["loadmodule", "tls-ca-cert-dir"], NO_EFFECT),
];
const NO_EFFECT: &str = "has no effect on a bundled server";
/// What a restricted user needs beyond the rights that Redis Sentinel needs.
const SUPERVISION: [&str; 3] = ["vedette|lease", "client|pause", "client|unpause"];
const SUPERVISION_RULES: &str = "+vedette +client|pause +client|unpause";

pub(super) struct RedisConf {
    pub(super) path: PathBuf,
    pub(super) text: ConfigText,
    pub(super) config: ServerConfig,
    pub(super) users: Users,
    /// Why a bundled server cannot have this configuration. The sentinels can still be replaced.
    pub(super) obstacle: Option<String>,
}

/// How the file of each bundled server differs from that of a new fleet.
pub(super) struct ServerFile {
    pub(super) settings: Vec<Setting<'static>>,
    listeners: Listeners,
    /// The directives that may be repeated.
    lines: Vec<String>,
    pub(super) left_out: Vec<String>,
}

impl RedisConf {
    pub(super) fn read(path: &Path) -> Result<Self, Failure> {
        let (name, text) = (path.display().to_string(), host::read(path)?);
        // The file may be a pipe, which cannot be read again.
        let read = |other: &Path| match other == Path::new(&name) {
            true => Ok(vec![ConfigFile::new(path, text.clone())]),
            false => config_files::read(other),
        };
        let obstacle =
            match ServerConfig::from_sources(std::slice::from_ref(&name), &Environment::default(), read) {
                Err(error) if error.is_about_sentinel() => {
                    return Err(Failure::usage(format!(
                        "{name} configures a sentinel; pass it to --from-sentinel"
                    )));
                }
                Err(error) if error.is_about_include() => {
                    return Err(Failure::usage(format!(
                        "{error}; run this with sudo on the host of that server"
                    )));
                }
                result => result.err().map(|error| error.to_string()),
            };
        let config = ServerConfig::said_by(&text, &config_files::read);
        if config.cluster.enabled {
            return Err(Failure::usage(format!(
                "{name} is that of a cluster node; use `vedette cluster import`"
            )));
        }
        let aclfile = config.aclfile.as_ref().map(|file| config_files::locate(&config.dir, file));
        let definitions = Vec::from_iter(config.users.iter().map(Secret::expose));
        let users = Users::read(path, &definitions, aclfile.as_deref(), config.requirepass.as_ref())?;
        let text = ConfigText::new(Syntax::RedisConf(Rc::new(config_files::read)), text);
        Ok(RedisConf { path: path.to_owned(), text, config, users, obstacle })
    }

    /// The absolute path that a directive names.
    pub(super) fn file(&self, key: &str) -> Option<PathBuf> {
        let path = self.text.get(key).filter(|path| !path.is_empty())?;
        std::path::absolute(config_files::locate(&self.config.dir, Path::new(&path))).ok()
    }

    /// The operator's values of the settings that the sentinels will change.
    pub(super) fn own_settings(&self) -> BTreeMap<String, String> {
        MANAGED.into_iter().filter_map(|key| Some((key.to_owned(), self.text.get(key)?))).collect()
    }

    /// `sentinel_user` is the user as which the sentinels log in.
    pub(super) fn convert(
        &self,
        choices: &Choices,
        hosts: &[PlannedHost],
        sentinel_user: &str,
    ) -> Result<ServerFile, Failure> {
        if let Some(obstacle) = &self.obstacle {
            return Err(Failure::usage(format!("{obstacle}. To stay on stock servers, omit --bundled-port")));
        }
        let bind = self.text.get("bind").map_or_else(Bind::everywhere, |words| Bind::from(words.as_str()));
        let listeners = Listeners::new(&bind, hosts)
            .map_err(|why| Failure::usage(format!("{}: {why}", self.path.display())))?;
        let own_settings = choices.migration.as_ref().map(|it| it.own_settings.clone()).unwrap_or_default();
        // A new fleet has other values for these, so they are written even if the old file omits them.
        let mut kept = Vec::from(["appendonly", "appendfsync"]);
        kept.extend(choices.tls.then_some("tls-auth-clients"));
        let mut left_out = Vec::new();
        let main = ConfigFile::new(&self.path, self.text.text().to_owned());
        for file in std::iter::once(main).chain(self.text.included_files()) {
            for (number, line) in (1..).zip(file.text.lines()) {
                let Some(key) = directive_name(line) else { continue };
                let reason = match key {
                    "bind" => listeners.reason(),
                    _ if MANAGED.contains(&key) => (self.text.get(key).as_ref() != own_settings.get(key))
                        .then(|| "the sentinels have set this value; the one from before is kept".to_owned()),
                    _ if CONVERTED.contains(&key) || (choices.tls && CERTIFICATES.contains(&key)) => None,
                    _ => {
                        let reason = self.reason(key, choices);
                        kept.extend((reason.is_none() && !kept.contains(&key)).then_some(key));
                        reason.map(str::to_owned)
                    }
                };
                left_out.extend(
                    reason.map(|why| format!("{}: left out: line {number}: {key}: {why}", file.name)),
                );
            }
        }
        let current =
            kept.into_iter().map(|key| (key, directives::find(key).map(|row| (row.get)(&self.config))));
        let earlier = MANAGED.into_iter().filter_map(|key| Some((key, Some(own_settings.get(key)?.clone()))));
        let settings = current.chain(earlier).collect();
        Ok(ServerFile { settings, listeners, lines: self.repeated_lines(sentinel_user)?, left_out })
    }

    /// Why a directive is left out, if it is.
    fn reason(&self, key: &str, choices: &Choices) -> Option<&'static str> {
        let listed = LEFT_OUT.iter().find(|(keys, _)| keys.contains(&key)).map(|(_, reason)| *reason);
        listed.or(match group_settings::find(key) {
            Err(SettingError::PerServer(_)) => {
                Some("belongs to one server; add it to the files of the hosts that need it")
            }
            _ if key.starts_with("tls-") && !choices.tls => {
                Some("the sentinels reach the servers without TLS")
            }
            _ if key == "maxmemory" && choices.maxmemory.is_some() => Some("--maxmemory replaces it"),
            _ => self.config.ignores(key).then_some(NO_EFFECT),
        })
    }

    fn repeated_lines(&self, sentinel_user: &str) -> Result<Vec<String>, Failure> {
        let line = |key: &str, words: &[&str]| {
            format!("{key} {}", Vec::from_iter(words.iter().copied().map(quote_argument)).join(" "))
        };
        let renames = self.config.stock.renames.iter();
        let mut lines = Vec::from_iter(renames.map(|(old, new)| line("rename-command", &[old, new])));
        // With a line for the default user, its password would be in two places for a rotation to change.
        let default = self.users.default_line.iter().filter(|_| !self.users.is_default_plain());
        for definition in default.chain(&self.users.named) {
            let user = users::parse(definition).map_err(|why| {
                Failure::usage(format!(
                    "{}: {why}; correct that user on the old servers",
                    self.path.display()
                ))
            })?;
            let mut words = Vec::from_iter(definition.split(' '));
            if user.name == sentinel_user && !SUPERVISION.iter().all(|command| user.may_run(command)) {
                words.extend(SUPERVISION_RULES.split(' '));
            }
            lines.push(line("user", &words));
        }
        Ok(lines)
    }
}

impl ServerFile {
    /// Edits the file that a new fleet would have on `host`.
    pub(super) fn apply(&self, template: String, host: &str) -> Result<String, String> {
        let mut config = ConfigText::new(Syntax::RedisConf(Rc::new(config_files::read)), template);
        let mut settings = self.settings.clone();
        settings.push(("bind", Some(self.listeners.on(host))));
        let (replaced, added): (Vec<_>, Vec<_>) =
            settings.into_iter().partition(|(key, _)| config.get(key).is_some());
        // One at a time, so that each line stays below its comment.
        for setting in replaced {
            config = config.with(&[setting])?;
        }
        let text = format!("{}\n# From the old redis.conf.\n", config.text());
        let config = ConfigText::new(Syntax::RedisConf(Rc::new(config_files::read)), text).with(&added)?;
        let lines = self.lines.iter().flat_map(|line| [line.as_str(), "\n"]);
        Ok(std::iter::once(config.text()).chain(lines).collect())
    }
}
