//! Reads the configuration file again after it was edited, only to compare it with the replicated settings.
//!
//! The file is checked before each reply to SENTINEL SETTINGS, and periodically if there is a status page. That
//! happens on a blocking thread, one check at a time, because the disk may hang and a large file takes long to
//! parse.

use crate::base::config::sentinel::SentinelConfig;
use crate::base::model::settings::SettingValues;
use crate::base::resp::{Protocol, Writer};
use crate::base::stdx::time::{Duration, Instant};
use crate::io::process::clock;
use crate::sentinel::SessionId;
use crate::sentinel::api::SettingsQuery;
use crate::sentinel::io::{Fatal, Shell};
use crate::sentinel::ledger::settings::file::FileSettings;
pub(crate) use crate::sentinel::ledger::settings::file::default_values;
use crate::sentinel::ledger::settings::group::{ROWS, SettingError, Settings};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::task::JoinHandle;

const CHECK_INTERVAL: Duration = Duration::from_secs(5);
const RESTART_KEYS_MAX: usize = 20;
/// Top-level keys that are replicated, or used only when a fleet is created.
const NO_RESTART: [&str; 7] =
    ["masters", "clusters", "blast-radius-percent", "resolve-hostnames", "peers", "join", "bootstrap-expect"];
/// The keys of a group that each sentinel takes from its own file.
const GROUP_RESTART: [&str; 10] = [
    "auth-user",
    "auth-pass-file",
    "tls",
    "tls-ca-cert-file",
    "tls-cert-file",
    "tls-key-file",
    "tls-server-name",
    "notification-script",
    "client-reconfig-script",
    "hooks",
];

/// Loads the configuration in the same way as at startup. Returns `None` if it is invalid.
pub(crate) type Loader = Box<dyn Fn() -> Option<SentinelConfig> + Send + Sync>;

/// The values that a configuration gives for the replicated settings.
pub(crate) fn file_values(config: &SentinelConfig) -> SettingValues {
    FileSettings::new(config).values()
}

/// Checks a value for a replicated group setting. The error is the expected form, or `None` for an unknown key.
pub(crate) fn check_group_setting(key: &str, value: &str) -> Result<(), Option<&'static str>> {
    Settings::with_quorum(1).set(key, value).map_err(|error| match error {
        SettingError::Value { expected, .. } => Some(expected),
        SettingError::Unknown(_) => None,
    })
}

pub(crate) fn group_setting_keys() -> impl Iterator<Item = &'static str> {
    ROWS.iter().map(|row| row.name)
}

#[derive(Clone)]
pub(crate) struct Reader {
    path: PathBuf,
    load: Arc<Loader>,
    at_startup: BTreeMap<String, Value>,
    /// Inode, size and change time at the last load.
    stamp: Option<(u64, u64, i64, i64)>,
}

pub(crate) enum Check {
    Unchanged,
    Loaded(Box<FileSettings>),
    Invalid,
}

impl Reader {
    /// `None` unless the configuration came from a regular file. A pipe cannot be read twice.
    pub(crate) fn new(config: &SentinelConfig, load: Loader) -> Option<Self> {
        let path = config.file.clone();
        path.is_file().then(|| Reader {
            path,
            load: Arc::new(load),
            at_startup: per_sentinel_keys(config),
            stamp: None,
        })
    }

    fn check(&mut self) -> Check {
        let metadata = std::fs::metadata(&self.path).ok().filter(std::fs::Metadata::is_file);
        let stamp = metadata.map(|file| (file.ino(), file.size(), file.ctime(), file.ctime_nsec()));
        if stamp.is_some() && stamp == self.stamp {
            return Check::Unchanged;
        }
        let config = stamp.and_then(|_| (self.load)());
        // An invalid file is loaded again at each check, because the cause may be a file that it names.
        self.stamp = stamp.filter(|_| config.is_some());
        let Some(config) = config else { return Check::Invalid };
        let current = per_sentinel_keys(&config);
        let keys: BTreeSet<&String> = current.keys().chain(self.at_startup.keys()).collect();
        let edited = keys.into_iter().filter(|key| current.get(*key) != self.at_startup.get(*key));
        let edited = edited.take(RESTART_KEYS_MAX).cloned().collect();
        Check::Loaded(Box::new(FileSettings::new(&config).with_restart_keys(edited)))
    }
}

/// The keys that only a restart changes, if they are set.
fn per_sentinel_keys(config: &SentinelConfig) -> BTreeMap<String, Value> {
    fn is_set(value: &Value) -> bool {
        value.as_object().map_or(!value.is_null(), |map| map.values().any(is_set))
    }
    let Ok(Value::Object(top)) = serde_json::to_value(config) else { return BTreeMap::new() };
    let mut keys = BTreeMap::new();
    for group in top.get("masters").and_then(Value::as_array).into_iter().flatten() {
        let name = group["name"].as_str().unwrap_or_default();
        let set = GROUP_RESTART.into_iter().filter(|key| is_set(&group[*key]));
        keys.extend(set.map(|key| (format!("{name} {key}"), group[key].clone())));
    }
    keys.extend(top.into_iter().filter(|(key, value)| !NO_RESTART.contains(&key.as_str()) && is_set(value)));
    keys
}

#[derive(Default)]
pub(crate) struct ConfigFile {
    /// Absolute, for commands that are pasted in another directory.
    path: Option<String>,
    /// `None` while a check runs, and if there is no file.
    reader: Option<Reader>,
    running: Option<JoinHandle<(Reader, Check)>>,
    /// Wakes the loop's source when a check starts.
    waker: Option<Waker>,
    /// Clients that the running check answers.
    waiting: Vec<(SessionId, SettingsQuery)>,
    /// Clients that asked after it began. They may have edited the file since.
    queued: Vec<(SessionId, SettingsQuery)>,
    next_periodic_check: Option<Instant>,
    hangups: Option<Signal>,
    /// A SIGHUP has arrived since the last check began.
    reload_requested: bool,
    /// The running check began after a SIGHUP.
    is_reloading: bool,
}

impl ConfigFile {
    pub(crate) fn new(reader: Option<Reader>) -> Self {
        let path = reader.as_ref().and_then(|reader| std::path::absolute(&reader.path).ok());
        let path = path.map(|path| path.display().to_string());
        ConfigFile { path, reader, hangups: signal(SignalKind::hangup()).ok(), ..ConfigFile::default() }
    }

    pub(crate) fn path(&self) -> Option<String> {
        self.path.clone()
    }

    pub(crate) fn check_if_due(&mut self, now: Instant) {
        if self.next_periodic_check.is_none_or(|due| due <= now) {
            self.next_periodic_check = Some(now + CHECK_INTERVAL);
            self.start_check();
        }
    }

    fn start_check(&mut self) {
        let Some(mut reader) = self.reader.take() else { return };
        self.waiting.append(&mut self.queued);
        self.is_reloading = std::mem::take(&mut self.reload_requested);
        self.running = Some(tokio::task::spawn_blocking(move || {
            let check = reader.check();
            (reader, check)
        }));
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }

    pub(crate) fn poll(&mut self, context: &mut Context<'_>) -> Poll<Check> {
        while self.hangups.as_mut().is_some_and(|hangups| hangups.poll_recv(context) == Poll::Ready(Some(())))
        {
            self.reload_requested = true;
            self.start_check();
        }
        let Some(running) = &mut self.running else {
            self.waker = Some(context.waker().clone());
            return Poll::Pending;
        };
        let result = std::task::ready!(Pin::new(running).poll(context));
        self.running = None;
        // The task fails only if the runtime is shutting down.
        let Ok((reader, check)) = result else { return Poll::Ready(Check::Unchanged) };
        self.reader = Some(reader);
        Poll::Ready(check)
    }
}

impl Shell {
    pub(crate) fn request_settings(&mut self, session: SessionId, query: SettingsQuery) -> Result<(), Fatal> {
        let file = &mut self.config_file;
        if file.reader.is_none() && file.running.is_none() {
            return self.answer_settings(session, query);
        }
        file.queued.push((session, query));
        file.start_check();
        Ok(())
    }

    pub(crate) fn on_file_checked(&mut self, check: Check) -> Result<(), Fatal> {
        match check {
            Check::Unchanged => {}
            Check::Loaded(file) => self.core.note_edited_file(Some(*file)),
            Check::Invalid => self.core.note_edited_file(None),
        }
        if self.config_file.is_reloading {
            self.core.reload_durability(clock::now().mono);
        }
        let answered = std::mem::take(&mut self.config_file.waiting);
        if !self.config_file.queued.is_empty() || self.config_file.reload_requested {
            self.config_file.start_check();
        }
        answered.into_iter().try_for_each(|(session, query)| self.answer_settings(session, query))
    }

    fn answer_settings(&mut self, session: SessionId, query: SettingsQuery) -> Result<(), Fatal> {
        let now = clock::now();
        // All map keys are strings, so serialization cannot fail.
        let json = match query {
            SettingsQuery::All => serde_json::to_vec(&self.core.settings_report(now.mono)),
            SettingsQuery::File => serde_json::to_vec(&self.core.file_report(now.mono)),
        };
        let mut answer = Vec::new();
        Writer::new(&mut answer, Protocol::Resp2).bulk(&json.unwrap_or_default());
        self.answer_client(now, session, &answer)
    }
}
