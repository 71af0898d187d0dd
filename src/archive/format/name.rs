//! Object names. They hold all that resuming and retention need, because the archiver cannot decrypt its objects.

use super::VERSION;
use crate::base::model::{Offset, ReplId};
use std::fmt;
use std::ops::RangeInclusive;

const HOUR_MS: u64 = 3_600_000;

/// The directory of one replication stream. A group has one shard, with the group's name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ShardPath {
    /// The group or cluster.
    pub name: String,
    pub is_cluster: bool,
    /// Separates installations that use the same name and destination.
    pub id: String,
    pub shard: String,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ObjectName {
    pub shard: ShardPath,
    /// The archiver's clock, which orders listings.
    pub created_ms: u64,
    /// The upper 16 bits identify the encryption keys. The others are random, to keep archivers' names apart.
    pub writer: u32,
    pub is_encrypted: bool,
    pub kind: ObjectKind,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ObjectKind {
    Snapshot(SnapshotName),
    Branch(BranchName),
    Segment(SegmentName),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotName {
    pub replid: ReplId,
    pub offset: Offset,
}

/// The stream of `replid` equals that of `parent` up to `offset`. The parent's later writes were abandoned.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BranchName {
    pub replid: ReplId,
    pub parent: ReplId,
    pub offset: Offset,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SegmentName {
    pub replid: ReplId,
    pub start: Offset,
    pub end: Offset,
    /// Where an archiver can resume: the offset of the last mark, or without marks the last transaction boundary.
    pub resume: Offset,
    /// The times of the first and the last mark. Both are 0 if there are no marks.
    pub from_ms: u64,
    pub to_ms: u64,
    pub has_flush: bool,
    /// Whether the shard owned a slot at any offset. False in a group.
    pub has_slots: bool,
    pub begins: Option<Begins>,
}

/// Why the bytes before a segment were not recorded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Begins {
    /// No server had them in its backlog, or the archive is new.
    Lost,
    /// A restore replaced the data set.
    Restore,
    /// They held a write that cannot be replayed.
    Unsupported,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NameError {
    #[error("it has archive format {0}, but this version reads only format {VERSION}: upgrade Vedette")]
    Newer(u32),
    #[error("it is not an archive object")]
    Unknown,
}

impl SegmentName {
    /// The moments for which this segment gives a position.
    pub(crate) fn period(&self) -> Option<RangeInclusive<u64>> {
        (self.to_ms != 0).then_some(self.from_ms..=self.to_ms)
    }
}

impl ShardPath {
    /// Sorts before the name of every segment that was created at `created_ms` or later.
    pub(crate) fn segments_from(&self, created_ms: u64) -> String {
        format!("{self}/segments/{:07}/{created_ms:013}", created_ms / HOUR_MS)
    }
}

impl ObjectName {
    pub fn parse(text: &str) -> Result<Self, NameError> {
        let file = text.rsplit('/').next().unwrap_or_default();
        let version = file.split('.').nth(1).and_then(|part| part.strip_prefix('v')?.parse().ok());
        match version {
            Some(version) if version > VERSION => Err(NameError::Newer(version)),
            // Readers fetch an object by its formatted name, so only that spelling is valid.
            _ => parse_fields(text).filter(|name| name.to_string() == text).ok_or(NameError::Unknown),
        }
    }
}

fn parse_fields(text: &str) -> Option<ObjectName> {
    let [name, id, shard, directory, .., file] = Vec::from_iter(text.split('/'))[..] else { return None };
    let (mode, id) = id.split_once('-')?;
    let fields = Vec::from_iter(file.split('.').next()?.split('-'));
    let [created, replid, fields @ .., writer] = &fields[..] else { return None };
    // Offsets and times are signed in Redis, which leaves room for arithmetic on them.
    let number = |text: &str| u64::try_from(text.parse::<i64>().ok()?).ok();
    let replid = ReplId::parse(&unescape(replid)?)?;
    let kind = match (directory, fields) {
        ("snapshots", [offset]) => ObjectKind::Snapshot(SnapshotName { replid, offset: number(offset)? }),
        ("branches", [parent, offset]) => {
            let parent = ReplId::parse(&unescape(parent)?).filter(|parent| *parent != replid)?;
            ObjectKind::Branch(BranchName { replid, parent, offset: number(offset)? })
        }
        ("segments", [start, end, resume, from, to, flags]) => {
            let after_loss = flags.contains('l').then_some(Begins::Lost);
            let segment = SegmentName {
                replid,
                start: number(start)?,
                end: number(end)?,
                resume: number(resume)?,
                from_ms: number(from)?,
                to_ms: number(to)?,
                has_flush: flags.contains('f'),
                has_slots: flags.contains('s'),
                begins: after_loss
                    .or(flags.contains('r').then_some(Begins::Restore))
                    .or(flags.contains('u').then_some(Begins::Unsupported)),
            };
            let is_ordered =
                segment.start.max(segment.resume) <= segment.end && segment.from_ms <= segment.to_ms;
            is_ordered.then_some(ObjectKind::Segment(segment))?
        }
        _ => return None,
    };
    Some(ObjectName {
        shard: ShardPath {
            name: unescape(name)?,
            is_cluster: mode == "cluster",
            id: unescape(id)?,
            shard: unescape(shard)?,
        },
        created_ms: number(created)?,
        writer: u32::from_str_radix(writer, 16).ok()?,
        is_encrypted: file.ends_with(".age"),
        kind,
    })
}

impl fmt::Display for ShardPath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mode = if self.is_cluster { "cluster" } else { "group" };
        write!(f, "{}/{mode}-{}/{}", escape(&self.name), escape(&self.id), escape(&self.shard))
    }
}

impl fmt::Display for SegmentName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let SegmentName { replid, start, end, resume, from_ms, to_ms, .. } = self;
        let begins = match self.begins {
            None => 'c',
            Some(Begins::Lost) => 'l',
            Some(Begins::Restore) => 'r',
            Some(Begins::Unsupported) => 'u',
        };
        let flush = if self.has_flush { "f" } else { "" };
        let slots = if self.has_slots { "s" } else { "" };
        write!(f, "{}-{start}-{end}-{resume}-{from_ms}-{to_ms}-{begins}{flush}{slots}", field(replid))
    }
}

impl fmt::Display for ObjectName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ObjectName { shard, created_ms, writer, .. } = self;
        let extension = match &self.kind {
            ObjectKind::Snapshot(SnapshotName { replid, offset }) => {
                write!(f, "{shard}/snapshots/{created_ms:013}-{}-{offset}", field(replid))?;
                "rdb.zst"
            }
            ObjectKind::Branch(BranchName { replid, parent, offset }) => {
                write!(f, "{shard}/branches/{created_ms:013}-{}-{}-{offset}", field(replid), field(parent))?;
                "branch"
            }
            ObjectKind::Segment(segment) => {
                write!(f, "{}-{segment}", shard.segments_from(*created_ms))?;
                "seg.zst"
            }
        };
        write!(f, "-{writer:08x}.v{VERSION}.{extension}{}", if self.is_encrypted { ".age" } else { "" })
    }
}

/// The name of the empty object which says that a snapshot has values that cannot be replayed.
pub(crate) fn raw_marker(snapshot_name: &str) -> String {
    format!("{snapshot_name}.raw")
}

fn field(replid: &ReplId) -> String {
    escape(replid.as_str()).replace('-', "=2d")
}

/// Makes `text` one path component that every store accepts.
pub fn escape(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for byte in text.bytes() {
        match byte {
            b'0'..=b'9' | b'a'..=b'z' | b'A'..=b'Z' | b'-' | b'_' => escaped.push(char::from(byte)),
            _ => escaped.push_str(&format!("={byte:02x}")),
        }
    }
    escaped
}

pub(crate) fn unescape(text: &str) -> Option<String> {
    let mut parts = text.split('=');
    let mut bytes = parts.next()?.as_bytes().to_vec();
    for part in parts {
        let (digits, rest) = part.split_at_checked(2)?;
        bytes.push(u8::from_str_radix(digits, 16).ok()?);
        bytes.extend_from_slice(rest.as_bytes());
    }
    String::from_utf8(bytes).ok()
}
