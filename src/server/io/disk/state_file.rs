//! `vedette-PORT.state`: the epoch and role that a supervised server must keep across restarts (guarantee
//! P4). Servers may share a directory, so each file is named after the port that the fleet knows its server
//! by. After a port change, the server finds its old file by the data files that it names.
//!
//! The file of another port is taken over only if its server is not running and it names the same data files.

use super::login_file::{self, LoginFile};
use super::map_file::MapFile;
use super::position_file::PositionFile;
use super::role_file::RoleFile;
use super::shared_state_file::{self, SharedStateFile};
use super::staged_file::StagedFiles;
use crate::base::model::{Address, GroupId};
use crate::io::disk::atomic_file;
use crate::io::disk::claim::Claim;
use crate::io::disk::installation_file::InstallationFile;
use crate::server::supervision::state::{Record, record};
use std::path::{Path, PathBuf};

/// The file's name in versions that allowed only one server per directory.
const FORMER_NAME: &str = "vedette.state";
/// Larger than a record with the maximum number of addresses, so that every written file can be read back.
const BYTES_MAX: u64 = 64 * 1024;
/// Prefix of the last line, which names the data files.
const DATA: &str = "data ";
const INSTALLATION_EXTENSION: &str = "installation";

#[derive(Debug)]
pub struct StateFile {
    path: PathBuf,
    /// The names of the files that this server keeps its data in.
    data: String,
    /// `None` if another running server holds the lock, or if locking is not supported here.
    claim: Option<Claim>,
    /// Written with every record once it is known.
    group_id: Option<GroupId>,
    role: RoleFile,
}

/// The content of a state file.
struct Stored {
    record: Record,
    group_id: Option<GroupId>,
}

impl StateFile {
    /// Opens the state file of the server with this `port` and these `data` files. The record is `None` if
    /// none was ever stored. An unparsable file is an error, because starting without it would lose an epoch.
    pub fn open(dir: &Path, port: u16, data: String) -> Result<(StateFile, Option<Record>), String> {
        let path = dir.join(format!("vedette-{port}.state"));
        let role = RoleFile::new(path.with_extension("role"));
        let mut file = StateFile { path, data, claim: None, group_id: None, role };
        file.claim = claim(&file.path);
        if !file.path.exists()
            && let Some(moved) = file.find_under_another_port(dir)
        {
            // The state file moves last, so that the next start completes an interrupted move.
            for extension in [INSTALLATION_EXTENSION, shared_state_file::EXTENSION, login_file::EXTENSION] {
                let name = moved.with_extension(extension);
                if name.exists() {
                    std::fs::rename(&name, file.path.with_extension(extension))
                        .map_err(|error| format!("{} cannot be renamed: {error}", name.display()))?;
                }
            }
            file.map_file().take_over(&MapFile::beside(&moved))?;
            std::fs::rename(&moved, &file.path)
                .map_err(|error| format!("{} cannot be renamed: {error}", moved.display()))?;
        }
        let Some(stored) = read(&file.path)? else { return Ok((file, None)) };
        file.group_id = stored.group_id;
        Ok((file, Some(stored.record)))
    }

    /// Whether the server is supervised, or was until its release.
    pub(crate) fn has_state(&self) -> bool {
        self.path.exists() || self.path.with_extension("role").exists()
    }

    pub(crate) fn installation_file(&self) -> InstallationFile {
        InstallationFile {
            path: self.path.with_extension(INSTALLATION_EXTENSION),
            has_state: self.has_state(),
        }
    }

    pub(crate) fn login_file(&self) -> LoginFile {
        LoginFile::beside(&self.path)
    }

    pub(crate) fn map_file(&self) -> MapFile {
        MapFile::beside(&self.path)
    }

    pub(crate) fn shared_state_file(&self) -> SharedStateFile {
        SharedStateFile::beside(&self.path)
    }

    pub(crate) fn staged_files(&self) -> StagedFiles {
        StagedFiles::beside(&self.path)
    }

    pub(crate) fn position_file(&self) -> PositionFile {
        PositionFile::beside(&self.path)
    }

    pub(crate) fn group_id(&self) -> Option<&GroupId> {
        self.group_id.as_ref()
    }

    /// Takes effect with the next [`StateFile::keep`].
    pub(crate) fn set_group_id(&mut self, group_id: Option<GroupId>) {
        self.group_id = group_id;
    }

    /// Stores the record durably.
    pub(crate) fn keep(&mut self, record: &Record) -> Result<(), String> {
        self.claim = self.claim.take().or_else(|| claim(&self.path));
        let text = format!("{}{DATA}{}\n", record.encode_with(self.group_id.as_ref()), self.data);
        atomic_file::replace(&self.path, text.as_bytes())
            .map_err(|error| format!("{} cannot be written: {error}", self.path.display()))
    }

    /// Called at startup. Replaces `replicaof` with the role that was stored when supervision ended, if that
    /// role still applies.
    pub(crate) fn load_released_role(&mut self, replicaof: &mut Option<Address>) -> Result<(), String> {
        self.role.load(replicaof, self.path.exists())
    }

    /// Durably ends supervision. The role is stored before the state file is removed, so a crash in between
    /// leaves the server supervised.
    pub(crate) fn release(&mut self, master: Option<Address>) -> Result<(), String> {
        self.role.store(master)?;
        atomic_file::remove(&self.path)
            .map_err(|error| format!("{} cannot be removed: {error}", self.path.display()))
    }

    pub(crate) fn set_configured_role(&mut self, replicaof: Option<Address>) {
        self.role.set_configured(replicaof);
    }

    pub(crate) fn forget_released_role(&self) -> Result<(), String> {
        self.role.remove()
    }

    /// Finds a state file with the same data files whose server is not running, if there is exactly one.
    fn find_under_another_port(&self, dir: &Path) -> Option<PathBuf> {
        let is_ours = |path: &PathBuf| {
            let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
            let is_one = name.starts_with("vedette-") && name.ends_with(".state");
            (name == FORMER_NAME || is_one) && self.may_describe_our_data(path) && claim(path).is_some()
        };
        let entries = std::fs::read_dir(dir).ok()?.filter_map(|entry| Some(entry.ok()?.path()));
        let mut ours = entries.filter(is_ours);
        ours.next().filter(|_| ours.next().is_none())
    }

    /// A file of a newer version counts too: ignoring it would start a supervised server as an unsupervised master.
    fn may_describe_our_data(&self, path: &Path) -> bool {
        let Ok(Some(text)) = read_text(path) else { return false };
        let (record, data) = split_data(&text);
        (newer_version(record).is_some() || Record::decode(record).is_some())
            && data.is_none_or(|data| data == self.data)
    }
}

fn claim(path: &Path) -> Option<Claim> {
    Claim::take(&path.with_extension("state.lock")).ok().flatten()
}

fn read_text(path: &Path) -> Result<Option<String>, String> {
    let bytes = atomic_file::read(path, BYTES_MAX)
        .map_err(|error| format!("{} cannot be read: {error}", path.display()))?;
    Ok(bytes.map(|bytes| String::from_utf8(bytes).unwrap_or_else(|error| first_line(error.as_bytes()))))
}

/// If the file is not valid UTF-8, only its first line, which holds the version, is usable.
fn first_line(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).lines().next().unwrap_or_default().to_owned()
}

/// Splits at the first `data` line, because the file names in it may contain any character.
fn split_data(text: &str) -> (&str, Option<&str>) {
    let data = text.strip_suffix('\n').and_then(|whole| whole.split_once(&format!("\n{DATA}")));
    data.map_or((text, None), |(record, data)| (&text[..=record.len()], Some(data)))
}

fn newer_version(text: &str) -> Option<u64> {
    record::version_of(text).filter(|&version| version > record::VERSION_MAX)
}

fn read(path: &Path) -> Result<Option<Stored>, String> {
    let Some(text) = read_text(path)? else { return Ok(None) };
    if let Some(version) = newer_version(&text) {
        return Err(format!(
            "{} was written by a newer Vedette: it has format version {version}, and this program reads up to version {}. Start the newer program again",
            path.display(),
            record::VERSION_MAX
        ));
    }
    let (text, _) = split_data(&text);
    Record::decode_with_id(text).map(|(record, group_id)| Some(Stored { record, group_id })).ok_or_else(|| {
        format!(
            "{} is damaged. It records the latest epoch that this server has seen. If its sentinels report \
             another master, move all files out of its directory and start again: the server then syncs from \
             the master",
            path.display()
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::model::Address;
    use crate::base::model::address::STORED_SERVERS_MAX;
    use crate::server::supervision::state::AssignedRole;

    fn record(group: &str) -> Record {
        let (node, group) = ("n".to_owned(), group.to_owned());
        Record {
            node,
            group,
            epoch: 3,
            assigned_role: AssignedRole::Master,
            peers: Vec::new(),
            known: Vec::new(),
            servers: Vec::new(),
            durability: Default::default(),
            history: None,
        }
    }

    fn open(dir: &Path, port: u16, data: &str) -> (StateFile, Option<Record>) {
        StateFile::open(dir, port, data.to_owned()).unwrap()
    }

    #[test]
    fn a_damaged_state_file_is_not_an_empty_one() {
        let dir = tempfile::tempdir().unwrap();
        let (mut file, none) = open(dir.path(), 6379, "dump.rdb");
        assert_eq!(none, None);
        file.keep(&record("g")).unwrap();
        assert_eq!(open(dir.path(), 6379, "dump.rdb").1, Some(record("g")));
        std::fs::write(dir.path().join("vedette-6379.state"), "vedette-state 1\nnode n\n").unwrap();
        assert!(StateFile::open(dir.path(), 6379, String::new()).unwrap_err().contains("damaged"));
    }

    /// An unsupervised server that loaded another server's record would follow that server's master and lose
    /// all its keys.
    #[test]
    fn servers_that_share_a_directory_share_no_record() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join(FORMER_NAME), record("orders").encode()).unwrap();
        let (mut orders, kept) = open(dir.path(), 6379, "orders.rdb");
        assert_eq!(kept, Some(record("orders")), "the legacy file is taken over");
        orders.keep(&record("orders")).unwrap();
        let (mut carts, none) = open(dir.path(), 6380, "carts.rdb");
        assert_eq!(none, None);
        carts.keep(&record("carts")).unwrap();
        assert_eq!(open(dir.path(), 6381, "orders.rdb").1, None, "its owner is still running");
        drop((orders, carts));
        assert_eq!(open(dir.path(), 6379, "orders.rdb").1, Some(record("orders")));
        assert_eq!(open(dir.path(), 6380, "carts.rdb").1, Some(record("carts")));
        assert_eq!(open(dir.path(), 6381, "alone.rdb").1, None);
    }

    #[test]
    fn record_survives_a_port_change() {
        let dir = tempfile::tempdir().unwrap();
        open(dir.path(), 6379, "dump.rdb").0.keep(&record("g")).unwrap();
        assert_eq!(open(dir.path(), 7000, "dump.rdb").1, Some(record("g")));
        assert_eq!(open(dir.path(), 6379, "other.rdb").1, None);
        let left: Vec<_> =
            std::fs::read_dir(dir.path()).unwrap().map(|entry| entry.unwrap().file_name()).collect();
        assert_eq!(left, ["vedette-7000.state"]);
    }

    #[test]
    fn longest_record_round_trips() {
        let dir = tempfile::tempdir().unwrap();
        let long = |count: u16| (1..=count).map(|port| Address::new("h".repeat(253), port)).collect();
        let servers = long(u16::try_from(STORED_SERVERS_MAX).unwrap());
        let record = Record { peers: long(128), known: long(16), servers, ..record(&"g".repeat(128)) };
        open(dir.path(), 6379, "").0.keep(&record).unwrap();
        assert_eq!(open(dir.path(), 6379, "").1, Some(record));
    }
}
