//! What `vedette migrate` and `vedette cluster import` do so that data is as safe on the new servers as on the old ones.

use crate::base::config::server::aof::Fsync;
use crate::base::model::Address;
use crate::base::model::persistence::SaveState;
use crate::client::data::connection::{Connection, NodeInfo};
use std::collections::BTreeSet;

/// Seconds and changes.
type SavePoint = (u64, u64);
/// A directive and its value.
pub(super) type Setting = (&'static str, String);

/// One server's persistence.
#[derive(Clone, Debug)]
pub(super) struct Settings {
    pub(super) address: Address,
    has_aof: bool,
    /// This and the next field are `None` if the server refuses CONFIG GET.
    fsync: Option<Fsync>,
    save: Option<Vec<SavePoint>>,
}

impl Settings {
    pub(super) fn read(server: &mut Connection) -> Result<Self, String> {
        Ok(Settings {
            address: server.address.clone(),
            has_aof: server.info_section("persistence")?.number("aof_enabled") > 0,
            fsync: server.directive("appendfsync")?.as_deref().and_then(Fsync::parse),
            save: server.directive("save")?.as_deref().map(parse_save_points),
        })
    }
}

fn parse_save_points(text: &str) -> Vec<SavePoint> {
    let numbers = Vec::from_iter(text.split_whitespace().filter_map(|word| word.parse().ok()));
    numbers.as_chunks::<2>().0.iter().map(|pair| (pair[0], pair[1])).collect()
}

fn strength(fsync: Fsync) -> u8 {
    match fsync {
        Fsync::Never => 0,
        Fsync::EverySecond => 1,
        Fsync::Always => 2,
    }
}

/// Whether `point` is reached whenever `other` is.
fn covers(point: SavePoint, other: SavePoint) -> bool {
    point.0 <= other.0 && point.1 <= other.1
}

/// The group settings with which no new server is weaker than an old one, or than it was itself.
pub(super) fn to_carry_over(old: &[Settings], new: &[Settings]) -> Vec<Setting> {
    let mut settings = Vec::new();
    let old_fsyncs = old.iter().filter(|server| server.has_aof).filter_map(|server| server.fsync);
    let new_fsyncs = || new.iter().filter_map(|server| server.fsync);
    if let Some(needed) = old_fsyncs.max_by_key(|fsync| strength(*fsync))
        && new_fsyncs().any(|fsync| strength(fsync) < strength(needed))
    {
        let strongest = new_fsyncs().chain([needed]).max_by_key(|fsync| strength(*fsync));
        settings.push(("appendfsync", strongest.unwrap_or(needed).name().to_owned()));
    }
    // An AOF protects more than any save point.
    let without_aof = || new.iter().filter(|server| !server.has_aof);
    if old.iter().any(|server| server.has_aof) && without_aof().next().is_some() {
        settings.push(("appendonly", "yes".to_owned()));
    }
    let points = |servers: &[Settings]| {
        BTreeSet::from_iter(servers.iter().filter_map(|server| server.save.clone()).flatten())
    };
    let needed = points(old);
    let lacks_a_point =
        |own: &Vec<SavePoint>| needed.iter().any(|other| !own.iter().any(|point| covers(*point, *other)));
    if without_aof().filter_map(|server| server.save.as_ref()).any(lacks_a_point) {
        let all = &needed | &points(new);
        let kept =
            all.iter().rev().filter(|point| !all.iter().any(|it| it != *point && covers(*it, **point)));
        let words = Vec::from_iter(kept.map(|(seconds, changes)| format!("{seconds} {changes}")));
        settings.push(("save", words.join(" ")));
    }
    settings
}

/// A warning if a part of the comparison was impossible.
pub(super) fn describe_unread<'a>(servers: impl IntoIterator<Item = &'a Settings>) -> Option<String> {
    let address = &servers.into_iter().find(|server| server.save.is_none())?.address;
    Some(format!(
        "appendfsync and save were not compared with those of {address}; that needs CONFIG GET there"
    ))
}

/// Such as `appendonly yes, save "60 1"`.
pub(super) fn describe(settings: &[Setting]) -> String {
    let line = |(name, value): &Setting| match value.contains(' ') {
        true => format!("{name} {value:?}"),
        false => format!("{name} {value}"),
    };
    Vec::from_iter(settings.iter().map(line)).join(", ")
}

/// The arguments of `SENTINEL SHARED SET`.
pub(super) fn shared_set<'a>(group: &'a str, settings: &'a [Setting]) -> Vec<&'a str> {
    let pairs = settings.iter().flat_map(|(name, value)| [*name, value.as_str()]);
    ["SENTINEL", "SHARED", "SET", group].into_iter().chain(pairs).collect()
}

/// Why a bundled server must not take over the data, as a clause after its address.
pub(super) fn why_unsafe(info: &NodeInfo) -> Option<String> {
    if info.number("vedette_require_supervision") == 0 {
        return Some(
            "would accept writes after a restart without its directory; add `require-supervision yes` to its \
             configuration, and restart it"
                .to_owned(),
        );
    }
    has_saved(info).err()
}

/// Whether a bundled server has saved the data of its last full sync. The error is a clause after its address.
pub(super) fn has_saved(info: &NodeInfo) -> Result<bool, String> {
    match SaveState::from_name(info.text(SaveState::INFO_FIELD)) {
        Some(SaveState::Done) => Ok(true),
        Some(SaveState::Pending) => Ok(false),
        Some(SaveState::Failed) => Err("cannot save the data; check its log and its disk".to_owned()),
        None => {
            Err("runs an older Vedette, which may not save the data of a full sync; upgrade it".to_owned())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `APPENDONLY APPENDFSYNC SAVE...` for each server, with commas between the servers.
    fn servers(text: &str) -> Vec<Settings> {
        let server = |line: &str| {
            let words = Vec::from_iter(line.split_whitespace());
            Settings {
                address: Address::new("host", 1),
                has_aof: words[0] == "yes",
                fsync: Fsync::parse(words[1]),
                save: (words[1] != "unread").then(|| parse_save_points(&words[2..].join(" "))),
            }
        };
        text.split(',').map(server).collect()
    }

    #[test]
    fn only_weaker_settings_are_raised_and_none_is_lowered() {
        for (old, new, expected) in [
            ("no always", "no no", ""),
            ("yes everysec 60 1", "yes always", ""),
            ("no everysec 900 1", "no everysec 60 1", ""),
            ("no everysec, yes everysec", "yes everysec, no everysec", "appendonly yes"),
            ("yes everysec", "yes no, yes always", "appendfsync always"),
            ("yes always 60 1", "no everysec", "appendfsync always, appendonly yes, save \"60 1\""),
            ("no everysec 900 1", "no everysec 3600 1 60 100", "save \"900 1 60 100\""),
            ("yes unread", "no everysec", "appendonly yes"),
        ] {
            assert_eq!(describe(&to_carry_over(&servers(old), &servers(new))), expected, "{old} to {new}");
        }
    }
}
