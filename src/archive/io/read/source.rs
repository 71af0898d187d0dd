//! Selects the installations of one name, and lists as much of them as a command needs.
//!
//! The listed range starts at the last snapshot that is an hour older than the moment, so that a restore can warn
//! about a recent flush. If that gives no plan, everything is listed, which finds objects that were named by a
//! wrong clock.

use super::losses::RECENT_MS;
use super::objects::{Objects, prefetch};
use super::{Archive, Moment, ReadError, listing};
use crate::archive::format::ObjectName;
use crate::archive::io::store::{Identities, Store};
use crate::archive::moment::{At, Target};
use crate::archive::timeline::{SEARCH_MS, SEGMENT_DELAY_MS_MAX, Timeline, installation_directory};
use crate::base::stdx::calendar::rfc3339;
use crate::base::stdx::time::Wall;
use crate::io::net::clock;
use std::collections::BTreeSet;
use std::io::{self, Write};
use std::ops::RangeInclusive;
use std::time::Duration;

const ALL_TIMES: RangeInclusive<u64> = 0..=u64::MAX;
const RELIST_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) struct Source {
    objects: Objects,
    name: String,
    /// The directories of its installations.
    installations: Vec<String>,
    /// An age counts from here, however long the listings take.
    opened_ms: u64,
}

impl Source {
    /// `name` is a group, a cluster, or the directory of one installation. It is optional if there is only one name.
    pub(crate) fn open(
        store: Store,
        identities: Identities,
        name: Option<&str>,
    ) -> Result<Source, ReadError> {
        let location = store.location().clone();
        match <[Source; 1]>::try_from(Source::open_all(store, identities, name)?) {
            Ok([source]) => Ok(source),
            Err(sources) => {
                let names = Vec::from_iter(sources.iter().map(Source::name)).join(", ");
                Err(ReadError::Usage(format!("{location} holds several archives; name one of: {names}")))
            }
        }
    }

    /// Without a name, opens every archive of the destination.
    pub(crate) fn open_all(
        store: Store,
        identities: Identities,
        name: Option<&str>,
    ) -> Result<Vec<Source>, ReadError> {
        let opened_ms = clock::now().wall.as_millis();
        let installations = listing::installations(&store, name)?;
        let objects = Objects::new(store, identities);
        let source =
            |(name, installations)| Source { objects: objects.clone(), name, installations, opened_ms };
        Ok(installations.into_iter().map(source).collect())
    }

    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    /// Lists every object.
    pub(crate) fn list(&self) -> Result<Archive, ReadError> {
        Archive::list_all(&self.objects, &self.installations)
    }

    /// Lists only the objects around the moment. If those do not suffice, all are listed, which also explains a failure.
    pub(crate) fn moment(&self, at: &At) -> Result<Moment, ReadError> {
        let now_ms = self.opened_ms;
        let target = match at.target(now_ms) {
            Ok(target) => target,
            Err(why) => return Err(ReadError::Usage(format!("{why}{}", self.list()?.restorable(now_ms)))),
        };
        let (first_ms, last_ms) = match target {
            Target::Latest => (now_ms, u64::MAX),
            Target::Time(unix_ms) => (unix_ms, unix_ms),
            Target::BeforeFlush(id) => (id.time_ms, id.time_ms.saturating_add(SEARCH_MS)),
        };
        let times = first_ms.saturating_sub(RECENT_MS)..=last_ms;
        loop {
            let archive = Archive::list(&self.objects, &self.installations, &times)?;
            if let Ok((timeline, Ok(plan))) = archive.plan(target) {
                return Ok(archive.moment(timeline, plan, target, now_ms));
            }
            let may_arrive = target != Target::Latest
                && first_ms <= now_ms
                && clock::now().wall.as_millis() < first_ms + SEGMENT_DELAY_MS_MAX
                && archive.timelines.last().is_some_and(|newest| newest.is_pending(first_ms));
            if !may_arrive {
                return self.list()?.resolve(target, now_ms);
            }
            std::thread::sleep(RELIST_INTERVAL);
        }
    }

    /// The last snapshot with unsupported types at or before `at`, and its stored size.
    pub(crate) fn raw_snapshot(&self, at: &At) -> Result<(ObjectName, u64), ReadError> {
        let last_ms = match at.target(self.opened_ms).map_err(ReadError::Usage)? {
            Target::Latest => u64::MAX,
            Target::Time(unix_ms) => unix_ms,
            Target::BeforeFlush(id) => id.time_ms,
        };
        let (store, mut raw) = (self.objects.store(), Vec::new());
        for shard in shards(store, &self.installations)? {
            raw.extend(listing::snapshots(store, &shard)?.into_iter().filter(|it| it.is_raw));
        }
        let directories = BTreeSet::from_iter(raw.iter().map(|it| installation_directory(&it.name.shard)));
        if *at == At::Latest && directories.len() > 1 {
            let names = Vec::from_iter(directories).join(", ");
            return Err(ReadError::Usage(format!(
                "several installations have such snapshots; give --at, or --name with one of: {names}"
            )));
        }
        let first_ms = raw.iter().map(|it| it.name.created_ms).min();
        let last =
            raw.into_iter().filter(|it| it.name.created_ms <= last_ms).max_by_key(|it| it.name.created_ms);
        last.map(|it| (it.name, it.size)).ok_or_else(|| {
            ReadError::Usage(match first_ms {
                Some(ms) => {
                    format!("the first snapshot with unsupported types is from {}", rfc3339(Wall(ms)))
                }
                None => format!("no snapshot of {} has unsupported types; omit --snapshot", self.name),
            })
        })
    }

    /// Writes the RDB file of a snapshot as its server sent it. An error of `progress` stops it.
    pub(crate) fn copy_snapshot(
        &self,
        name: &ObjectName,
        out: &mut dyn Write,
        mut progress: impl FnMut(u64) -> io::Result<()>,
    ) -> Result<(), ReadError> {
        let copied = self.objects.snapshot(name, &mut progress, |rdb| Ok(io::copy(rdb, out)))?;
        copied.map(drop).map_err(|error| ReadError::Failed(format!("cannot write the RDB: {error}")))
    }
}

fn shards(store: &Store, installations: &[String]) -> Result<Vec<String>, ReadError> {
    let shards: Result<Vec<_>, _> = installations.iter().map(|it| listing::shards(store, it)).collect();
    Ok(shards?.concat())
}

impl Archive {
    pub(super) fn list_all(objects: &Objects, installations: &[String]) -> Result<Archive, ReadError> {
        Archive::list(objects, installations, &ALL_TIMES)
    }

    fn list(
        objects: &Objects,
        installations: &[String],
        times: &RangeInclusive<u64>,
    ) -> Result<Archive, ReadError> {
        let (store, now_ms, mut listed) = (objects.store(), clock::now().wall.as_millis(), Vec::new());
        prefetch(
            &shards(store, installations)?,
            |directory| listing::shard(store, directory, times, now_ms),
            |_, shard| shard.map(|shard| listed.extend(shard)),
        )?;
        match Timeline::from_shards(listed) {
            timelines if timelines.is_empty() => Err(listing::no_archive(store)),
            timelines => Ok(Archive { objects: objects.clone(), timelines }),
        }
    }
}
