//! Imports an unmodified Redis or Valkey `sentinel.conf`.
//!
//! The file is never written. No directive is dropped silently: an unsupported one is rejected with its name
//! and line, and an irrelevant one is skipped with a reason. The result is `sentinel.yaml` text, so both
//! formats pass the same validation. Inline passwords are returned separately and never appear in that text.

mod directives;
mod membership;
mod remedies;
mod sentinel_yaml;
mod server_directives;
mod whole_file;

pub(crate) use whole_file::NO_BIND;

use super::bind::Bind;
use super::environment::{Environment, SENTINEL_PREFIX};
use super::renames::Renames;
use super::sentinel::{PeerConfig, SentinelConfig};
use super::server::Reader;
use super::yaml::Sources;
use super::{ConfigError, Origins, Secret, conf_line, includes, limits};
use crate::base::model::{Address, NodeId};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

/// The Raft log is in a directory with this prefix, inside the file's `dir`.
pub(crate) const LOG_DIR_PREFIX: &str = "vedette-sentinel-";

/// Access to the files that a sentinel.conf names.
pub(crate) struct Files<'a> {
    pub(crate) read: &'a Reader<'a>,
    /// Finds a file, given the `dir` directive and the configured path.
    pub(crate) locate: &'a dyn Fn(&Path, &Path) -> PathBuf,
    pub(crate) working_dir: PathBuf,
}

fn no_includes(_: &Path) -> std::io::Result<Vec<super::server::ConfigFile>> {
    Err(std::io::Error::other("other files are not read in this context"))
}

fn as_written(_: &Path, path: &Path) -> PathBuf {
    path.to_owned()
}

impl Files<'static> {
    fn none() -> Self {
        Files { read: &no_includes, locate: &as_written, working_dir: PathBuf::new() }
    }
}

/// What the log and `vedette check` say about a valid sentinel.conf.
#[derive(Debug, Default)]
pub(crate) struct Remarks {
    pub(crate) left_out: Vec<String>,
    pub(crate) notes: Vec<String>,
    /// The file has `sentinel known-sentinel` lines.
    pub(crate) lists_sentinels: bool,
}

/// Passwords given inline in a sentinel.conf.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct InlineSecrets {
    pub requirepass: Option<Secret>,
    pub sentinel_pass: Option<Secret>,
    /// By group: the user, if one is named, and the password.
    pub masters: BTreeMap<String, (Option<String>, Secret)>,
}

/// Fleet membership from the command line, because a sentinel.conf does not define it.
#[derive(Clone, Debug, Default)]
pub struct Fleet {
    pub id: Option<NodeId>,
    pub peers: Vec<(NodeId, Address)>,
    pub join: Vec<Address>,
    /// Bootstrap the fleet once this many sentinels have discovered each other.
    pub bootstrap_expect: Option<usize>,
}

/// The flags of `vedette sentinel`, which override its file and its variables.
#[derive(Clone, Copy)]
pub(crate) struct Flags<'a> {
    pub(crate) fleet: &'a Fleet,
    pub(crate) cluster_secret_file: Option<&'a Path>,
    pub(crate) observe: bool,
}

impl Flags<'_> {
    pub(crate) fn apply(self, config: &mut SentinelConfig) {
        let Fleet { id, peers, join, bootstrap_expect } = self.fleet;
        config.id = id.unwrap_or(config.id);
        if !peers.is_empty() {
            config.peers = peers.iter().cloned().map(|(id, address)| PeerConfig { id, address }).collect();
        }
        config.bootstrap_expect = bootstrap_expect.or(config.bootstrap_expect);
        if !join.is_empty() {
            config.join.clone_from(join);
        }
        if let Some(path) = self.cluster_secret_file {
            config.cluster_secret_file = Some(path.to_owned());
        }
        config.observe |= self.observe;
    }
}

#[derive(Debug)]
pub struct Import {
    pub yaml: String,
    pub secrets: InlineSecrets,
    /// One message per skipped directive, with its line, name and the reason.
    pub left_out: Vec<String>,
    /// Notes on imported directives that behave differently in Vedette.
    pub notes: Vec<String>,
    /// The place of each directive's last line, by its name without `sentinel`.
    pub(crate) places: BTreeMap<String, String>,
    pub(crate) known_sentinels: BTreeSet<Address>,
    /// The paths of the keys that the file omits, and for which `yaml` has the default of Redis.
    defaults: Vec<String>,
}

/// A group's settings parsed so far.
#[derive(Default)]
struct Group {
    address: Option<Address>,
    /// Line number and address of each replica.
    replicas: Vec<(usize, Address)>,
    quorum: u64,
    keys: Vec<(&'static str, String)>,
    user: Option<String>,
    renames: Renames,
}

/// Parser state: the settings from the lines read so far.
#[derive(Default)]
struct ConfParser {
    keys: Vec<(&'static str, String)>,
    dir: Option<String>,
    bind: Option<Bind>,
    port: Option<String>,
    protected: bool,
    groups: Vec<(String, Group)>,
    users: Vec<String>,
    secrets: InlineSecrets,
    left_out: Vec<String>,
    notes: Vec<String>,
    errors: Vec<ConfigError>,
    /// The line in the main file. It stays at the `include` while another file is read.
    line: usize,
    /// The name of that other file and the line in it.
    included: Option<(String, usize)>,
    ca_dir: Option<String>,
    /// The addresses in `sentinel known-sentinel` lines.
    known_sentinels: BTreeSet<Address>,
    places: BTreeMap<String, String>,
    /// `acl-pubsub-default allchannels`.
    channels_open: bool,
}

/// Whether `text` is a sentinel.conf rather than YAML, based on its first non-comment line: `port 26379`, not
/// `port: 26379`.
pub(crate) fn is_sentinel_conf(text: &str) -> bool {
    let mut lines = text.lines().map(str::trim);
    let first = lines.find(|line| !line.is_empty() && !line.starts_with('#')).unwrap_or_default();
    let (word, rest) = first.split_once(char::is_whitespace).unwrap_or((first, ""));
    let is_word =
        !word.is_empty() && word.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte));
    is_word && !rest.is_empty() && !rest.trim_start().starts_with(':')
}

/// Imports a file that includes no others.
pub fn import(text: &str, fleet: &Fleet) -> Result<Import, Vec<ConfigError>> {
    import_with(text, fleet, &Files::none())
}

pub(crate) fn import_with(text: &str, fleet: &Fleet, files: &Files<'_>) -> Result<Import, Vec<ConfigError>> {
    parse(text, files)?.finish(fleet)
}

fn parse(text: &str, files: &Files<'_>) -> Result<ConfParser, Vec<ConfigError>> {
    let mut parser = ConfParser::default();
    limits::check_file_size(text).map_err(|error| vec![error])?;
    if parser.parse_file(text, None, &includes::bounded(files.read), 0).is_none() {
        return Err(parser.errors);
    }
    parser.resolve_paths(files);
    Ok(parser)
}

impl ConfParser {
    /// `name` is that of an included file. Returns `None` if an error ends the parsing.
    fn parse_file(&mut self, text: &str, name: Option<&str>, read: &Reader<'_>, depth: usize) -> Option<()> {
        if let Err(why) = conf_line::check_line_ends(text) {
            self.errors.push(ConfigError::key(name.unwrap_or_default(), why));
            return None;
        }
        for (at, line) in text.lines().enumerate() {
            self.included = name.map(|name| (name.to_owned(), at + 1));
            if name.is_none() {
                self.line = at + 1;
            }
            match conf_line::split(line) {
                None => self.refuse("", "quotes are unbalanced"),
                Some(args) if args.is_empty() => continue,
                Some(args) if args[0].eq_ignore_ascii_case("include") => {
                    self.include(&args[1..], read, depth)?
                }
                Some(args) => self.directive(args),
            }
            // Stop at once: each further line would search the list of groups.
            if let Some(message) = limits::GROUPS.exceeded_by(self.groups.len()) {
                self.refuse("sentinel monitor", &message);
                return None;
            }
            if self.errors.len() >= limits::ERRORS_MAX {
                self.errors.push(limits::more_errors());
                return None;
            }
        }
        Some(())
    }

    /// A failed `include` ends the parsing, because later lines may depend on the missing ones.
    fn include(&mut self, args: &[String], read: &Reader<'_>, depth: usize) -> Option<()> {
        let files = match args {
            _ if depth >= conf_line::INCLUDE_DEPTH_MAX => Err(conf_line::includes_too_deep()),
            [path] => includes::read(read, Path::new(self.dir.as_deref().unwrap_or(".")), Path::new(path))
                .map_err(|error| format!("{error}; {path} must be readable")),
            _ => Err("expected one path".to_owned()),
        };
        for file in files.map_err(|message| self.refuse("include", message)).ok()? {
            self.parse_file(&file.text, Some(&file.name), read, depth + 1)?;
        }
        Some(())
    }
}

/// Imports and validates a sentinel.conf. Also returns the messages about skipped directives.
pub fn read(
    text: &str,
    fleet: &Fleet,
    cluster_secret_file: Option<&Path>,
) -> Result<(SentinelConfig, Vec<String>), Vec<ConfigError>> {
    read_with(text, fleet, cluster_secret_file, &Files::none())
        .map(|(config, remarks)| (config, remarks.left_out))
}

pub(crate) fn read_with(
    text: &str,
    fleet: &Fleet,
    cluster_secret_file: Option<&Path>,
    files: &Files<'_>,
) -> Result<(SentinelConfig, Remarks), Vec<ConfigError>> {
    let flags = Flags { fleet, cluster_secret_file, observe: false };
    read_in(text, flags, files, &Environment::default()).map(|(config, remarks, _)| (config, remarks))
}

/// Like `read_with`, with the `VEDETTE_SENTINEL_*` variables applied. An observer runs beside the Redis Sentinel
/// that owns the file, so it listens elsewhere.
pub(crate) fn read_in(
    text: &str,
    flags: Flags<'_>,
    files: &Files<'_>,
    environment: &Environment,
) -> Result<(SentinelConfig, Remarks, Origins), Vec<ConfigError>> {
    let sources = Sources { environment, prefix: SENTINEL_PREFIX, has_references: false };
    let (fleet, observe) = membership::complete(flags, sources)?;
    let is_alone = observe && fleet.peers.is_empty();
    let fleet = if is_alone { Fleet { id: Some(1), ..Fleet::default() } } else { fleet };
    let parser = parse(text, files)?;
    let groups = Vec::from_iter(parser.groups.iter().map(|(name, _)| name.clone()));
    let lists_sentinels = !parser.known_sentinels.is_empty();
    let mut import = parser.finish(&fleet)?;
    import.notes.retain(|note| !is_alone || note != NO_BIND);
    let with_flags = |config: &mut SentinelConfig| {
        Flags { fleet: &fleet, ..flags }.apply(config);
        if observe {
            super::observe::move_listener(config);
        }
    };
    let reword = |errors: Vec<ConfigError>| {
        errors.into_iter().map(|error| remedies::reword(error, &groups)).collect::<Vec<_>>()
    };
    let (mut config, origins) =
        SentinelConfig::read_from(&import.yaml, sources, with_flags).map_err(reword)?;
    for master in &mut config.masters {
        if let Some((user, _)) = import.secrets.masters.get(&master.name) {
            master.auth_user = master.auth_user.take().or_else(|| user.clone());
        }
    }
    for path in import.defaults.iter().filter(|path| !origins.is_from_variable(path)) {
        config.named.remove(path);
    }
    config.inline = import.secrets;
    Ok((config, Remarks { left_out: import.left_out, notes: import.notes, lists_sentinels }, origins))
}

#[cfg(test)]
mod tests;
