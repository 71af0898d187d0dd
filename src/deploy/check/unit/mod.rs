//! The installed systemd unit that reads a configuration file, and the files that its process can use.
//!
//! The unit's files are read directly, so that the check also works before `systemctl daemon-reload` and
//! while an image is built.

mod account;
mod credentials;

use crate::base::config::limits::FILE_BYTES_MAX;
use crate::base::config::unit_file::{self, Service};
use crate::io::disk::text_file;
use account::{Account, EXECUTE, READ, WRITE};
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

/// In systemd's order of precedence.
const UNIT_DIRS: [&str; 6] = [
    "/etc/systemd/system.control",
    "/etc/systemd/system",
    "/run/systemd/system",
    "/usr/local/lib/systemd/system",
    "/usr/lib/systemd/system",
    "/lib/systemd/system",
];
/// Settings that make systemd create a directory for the unit, and the parent of each.
const MANAGED_DIRS: [(&str, &str); 5] = [
    ("StateDirectory", "/var/lib"),
    ("StateDirectory", "/var/lib/private"),
    ("RuntimeDirectory", "/run"),
    ("CacheDirectory", "/var/cache"),
    ("LogsDirectory", "/var/log"),
];

pub(super) struct Unit {
    service: Service,
    account: Account,
}

/// Where the content of a path that the unit reads can be found while the unit is not running.
pub(super) enum Source {
    File(PathBuf),
    /// Only systemd can produce it, as with an encrypted credential.
    Unknown,
}

impl Unit {
    /// Finds the instance of `vedette-DAEMON@.service` that reads `file`, which is named `DAEMON-INSTANCE.*`.
    pub(super) fn reading(file: &Path, daemon: &str) -> Option<Unit> {
        let instance = file.file_stem()?.to_str()?.strip_prefix(daemon)?.strip_prefix('-')?;
        let service = load(&format!("vedette-{daemon}"), instance)?;
        let unit = Unit { account: Account::of(&service), service };
        unit.path_of(file).is_some().then_some(unit)
    }

    pub(super) fn name(&self) -> String {
        self.service.name()
    }

    /// The path by which the unit's command line names `file`.
    pub(super) fn path_of(&self, file: &Path) -> Option<PathBuf> {
        let file = fs::canonicalize(file).ok()?;
        let as_path = |word: String| PathBuf::from(word.strip_prefix("--config=").unwrap_or(&word));
        self.command_line().into_iter().map(as_path).filter(|path| path.is_absolute()).find(|path| {
            let source = match credentials::source(&self.service, path) {
                Some(Ok(Source::File(source))) => source,
                _ => path.clone(),
            };
            fs::canonicalize(source).is_ok_and(|source| source == file)
        })
    }

    /// The words of `ExecStart=`, with variables replaced.
    pub(super) fn command_line(&self) -> Vec<String> {
        let environment = self.environment();
        let expand = |word: String| match word.strip_prefix('$').filter(|name| !name.starts_with('{')) {
            Some(name) => {
                let value = environment.get(name).map_or("", String::as_str);
                value.split_whitespace().map(str::to_owned).collect()
            }
            None => {
                let replace = |word: String, (name, value): (&String, &String)| {
                    word.replace(&format!("${{{name}}}"), value)
                };
                vec![environment.iter().fold(word, replace)]
            }
        };
        self.service.words("ExecStart").into_iter().flat_map(expand).collect()
    }

    /// The variables of the unit's process.
    pub(super) fn environment(&self) -> BTreeMap<String, String> {
        let mut variables =
            BTreeMap::from([("CREDENTIALS_DIRECTORY".to_owned(), self.service.credentials_dir())]);
        let state_dir = self.managed_dirs("StateDirectory", "/var/lib").into_iter().next();
        variables.extend(state_dir.map(|dir| ("STATE_DIRECTORY".to_owned(), dir.display().to_string())));
        for word in self.service.words("Environment") {
            variables.extend(word.split_once('=').map(|(name, value)| (name.to_owned(), value.to_owned())));
        }
        for file in self.service.values("EnvironmentFile") {
            let text = text_file::read(Path::new(file.trim_start_matches('-')), FILE_BYTES_MAX);
            variables.extend(unit_file::environment_file(&text.unwrap_or_default()));
        }
        variables
    }

    /// The reasons for which systemd would not start the process, whatever its configuration.
    pub(super) fn errors(&self) -> Vec<String> {
        let name = self.name();
        let unknown = self.account.unknown_names().iter().map(|(setting, value)| {
            let command = if *setting == "User" { "useradd" } else { "groupadd" };
            format!("{name} has {setting}={value}, which does not exist; run `{command} --system {value}`")
        });
        let environment_files = self.service.values("EnvironmentFile").into_iter();
        let missing = environment_files.filter(|file| file.starts_with('/') && is_missing(Path::new(file)));
        let missing = missing.map(|file| {
            format!("{name} has EnvironmentFile={file}, which does not exist; create it, or remove the line")
        });
        unknown.chain(missing).chain(credentials::missing_sources(&self.service)).collect()
    }

    fn absolute(&self, path: &Path) -> PathBuf {
        let working_dir = self.service.value("WorkingDirectory").unwrap_or("/");
        Path::new(working_dir.trim_start_matches('-')).join(path)
    }

    /// Finds a file that the process reads or executes. The error is printed after the path.
    pub(super) fn locate(&self, path: &Path, is_program: bool) -> Result<Source, String> {
        let path = self.absolute(path);
        if let Some(source) = credentials::source(&self.service, &path) {
            return source;
        }
        if self.is_remounted(&path) {
            return Ok(Source::Unknown);
        }
        if self.is_managed(&path) {
            return Ok(Source::File(path));
        }
        let name = self.name();
        if let Some(setting) = self.hiding_setting(&path) {
            return Err(format!("is hidden from {name} by {setting}; move it to /etc/vedette"));
        }
        let Some(denied) = self.account.first_denied(&path, if is_program { EXECUTE } else { READ }) else {
            return Ok(Source::File(path));
        };
        let (shown, ownership) = (denied.display(), account::describe_ownership(&denied));
        if is_program {
            return Err(format!(
                "cannot be executed by {name} ({shown} has {ownership}); run `chmod a+rx {shown}`"
            ));
        }
        let grant = self.describe_grant(&denied);
        let remedy = match self.command_line().iter().any(|word| Path::new(word) == path) {
            // The unit's command line names the configuration file, so a credential cannot replace it.
            true => grant,
            false => credentials::remedy_for_unreadable(&self.service, &path, &grant),
        };
        Err(format!("cannot be read by {name} ({shown} has {ownership}); {remedy}"))
    }

    /// The commands that let the process read the file or enter the directory `denied`.
    fn describe_grant(&self, denied: &Path) -> String {
        let join =
            |group: &str| format!("add `SupplementaryGroups={group}` with `systemctl edit {}`", self.name());
        // Other services may depend on the file's present group, such as ssl-cert.
        if let Some(group) = account::reading_group(denied) {
            return join(&group);
        }
        let shown = denied.display();
        let share = |group: &str| format!("chgrp {group} {shown} && chmod g+rX {shown}");
        match self.service.words("SupplementaryGroups").first() {
            Some(group) => format!("run `{}`", share(group)),
            None => format!("run `groupadd -rf vedette && {}` and {}", share("vedette"), join("vedette")),
        }
    }

    /// Says why the process cannot create files in `dir`. The text is printed after the path.
    pub(super) fn write_error(&self, dir: &Path) -> Option<String> {
        let dir = self.absolute(dir);
        if self.is_managed(&dir) || self.is_remounted(&dir) || self.is_temporary(&dir) {
            return None;
        }
        let name = self.name();
        let is_read_only =
            self.service.is_on("DynamicUser") || self.service.value("ProtectSystem") == Some("strict");
        let reason = if let Some(setting) = self.hiding_setting(&dir) {
            format!("is hidden from {name} by {setting}")
        } else if is_read_only && !self.is_listed("ReadWritePaths", &dir) {
            format!("is read-only for {name}")
        } else {
            let existing = dir.ancestors().find(|ancestor| !is_missing(ancestor))?;
            let denied = self.account.first_denied(existing, WRITE | EXECUTE)?;
            let ownership = account::describe_ownership(&denied);
            format!("cannot be written by {name} ({} has {ownership})", denied.display())
        };
        Some(match self.managed_dirs("StateDirectory", "/var/lib").first() {
            Some(state_dir) => format!("{reason}; use the unit's StateDirectory, {}", state_dir.display()),
            None => format!("{reason}; give the unit a StateDirectory and use that"),
        })
    }

    /// Whether systemd creates `path` or one of its parents, and gives it to the unit's user.
    pub(super) fn is_managed(&self, path: &Path) -> bool {
        let mut dirs = MANAGED_DIRS.iter().flat_map(|(setting, parent)| self.managed_dirs(setting, parent));
        dirs.any(|dir| path.starts_with(dir))
    }

    /// Whether `path` is in the unit's private /tmp, which systemd empties at every stop.
    pub(super) fn is_temporary(&self, path: &Path) -> bool {
        (self.service.is_on("PrivateTmp") || self.service.is_on("DynamicUser"))
            && (path.starts_with("/tmp") || path.starts_with("/var/tmp"))
    }

    fn managed_dirs(&self, setting: &str, parent: &str) -> Vec<PathBuf> {
        let words = self.service.words(setting);
        words.iter().filter_map(|word| Some(Path::new(parent).join(word.split(':').next()?))).collect()
    }

    /// Whether the unit mounts something else at `path`, so that this host's file says nothing about it.
    pub(super) fn is_remounted(&self, path: &Path) -> bool {
        let mounts = ["BindPaths", "BindReadOnlyPaths"].into_iter().flat_map(|key| self.service.words(key));
        let mut targets = mounts
            .filter_map(|mount| mount.trim_start_matches('-').split(':').take(2).last().map(PathBuf::from));
        ["RootDirectory", "RootImage"].into_iter().any(|key| self.service.value(key).is_some())
            || targets.any(|target| path.starts_with(target))
    }

    fn is_listed(&self, setting: &str, path: &Path) -> bool {
        let words = self.service.words(setting);
        words.iter().any(|word| path.starts_with(word.trim_start_matches(['-', '+'])))
    }

    /// The setting that hides `path`, or the target of a symbolic link there, from the process.
    fn hiding_setting(&self, path: &Path) -> Option<&'static str> {
        let hides_home =
            self.service.is_on("ProtectHome") || self.service.value("ProtectHome") == Some("tmpfs");
        let setting = |path: &Path| {
            if hides_home && ["/home", "/root", "/run/user"].iter().any(|dir| path.starts_with(dir)) {
                Some("ProtectHome")
            } else if self.is_temporary(path) {
                Some("PrivateTmp")
            } else {
                self.is_listed("InaccessiblePaths", path).then_some("InaccessiblePaths")
            }
        };
        setting(path).or_else(|| setting(&fs::canonicalize(path).ok()?))
    }
}

/// False if this user may not look, because the file may then exist.
fn is_missing(path: &Path) -> bool {
    matches!(path.try_exists(), Ok(false))
}

/// Reads a unit and its drop-ins. Returns `None` if the unit is not installed.
fn load(prefix: &str, instance: &str) -> Option<Service> {
    let names = [format!("{prefix}@{instance}.service"), format!("{prefix}@.service")];
    let in_unit_dirs = |name: &String| UNIT_DIRS.map(|dir| Path::new(dir).join(name));
    let unit_file = names.iter().flat_map(in_unit_dirs).find(|path| path.exists())?;
    // Drop-ins apply in the order of their file names. Of several with one name, the most specific wins.
    let mut drop_ins = BTreeMap::new();
    let specific = UNIT_DIRS.iter().flat_map(|dir| {
        let names = names.iter().map(String::as_str).chain(["vedette-.service"]);
        names.map(move |name| format!("{dir}/{name}.d"))
    });
    for dir in specific.chain(UNIT_DIRS.map(|dir| format!("{dir}/service.d"))) {
        for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
            if entry.path().extension().is_some_and(|extension| extension == "conf") {
                drop_ins.entry(entry.file_name()).or_insert_with(|| entry.path());
            }
        }
    }
    let mut service = Service::new(prefix, instance);
    for path in std::iter::once(unit_file).chain(drop_ins.into_values()) {
        service.apply(&text_file::read(&path, FILE_BYTES_MAX).ok()?);
    }
    Some(service)
}
