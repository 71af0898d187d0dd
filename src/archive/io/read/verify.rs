//! Replays and exports everything that a restore could replay, and checks the checksums of all other objects.

use super::objects::prefetch;
use super::{Archive, ReadError};
use crate::archive::failed_commands::OnFailure;
use crate::archive::format::{ObjectKind, ObjectName};
use crate::archive::io::shared_records;
use crate::archive::moment::Target;
use crate::archive::timeline::Timeline;
use std::collections::{BTreeSet, HashSet};
use std::hash::{BuildHasher, RandomState};

pub(crate) struct Findings {
    pub(crate) problems: Vec<String>,
    pub(crate) warnings: Vec<String>,
}

impl Archive {
    /// Fails only if the archive cannot be read at all. `advance` receives stored bytes.
    pub(crate) fn verify(&self, timeline: &Timeline, advance: impl Fn(u64)) -> Result<Findings, ReadError> {
        let mut problems = BTreeSet::from_iter(timeline.missing_objects());
        let mut has_deleted_objects = false;
        let mut note = |result: Result<(), ReadError>| match result {
            Err(ReadError::Object(problem)) => {
                problems.insert(problem);
                Ok(())
            }
            Err(ReadError::Deleted(_)) => {
                has_deleted_objects = true;
                Ok(())
            }
            other => other,
        };
        let mut progress = |bytes| {
            advance(bytes);
            Ok(())
        };
        // The names of a week's segments would take hundreds of megabytes.
        let (hasher, mut replayed) = (RandomState::new(), HashSet::new());
        let hash = |name: &ObjectName| hasher.hash_one(name.to_string());
        // The creation time of the newest snapshot, and whether a restore refuses its server.
        let mut newest = (0, false);
        for chain in timeline.longest_chains() {
            let names = chain.steps.iter().map(|step| &step.segment).chain([&chain.snapshot]);
            note(self.objects.replay(&chain, OnFailure::Stop, &mut progress).and_then(|replay| {
                newest = newest.max((chain.snapshot.created_ms, replay.is_before_redis_7()));
                replayed.extend(names.map(hash));
                let last = chain.steps.last().map_or(&chain.snapshot, |step| &step.segment);
                let exported = replay.finish(last.created_ms).check_export();
                exported.map_err(|error| {
                    ReadError::Object(format!("the data after {last} cannot be exported: {error}"))
                })
            }))?;
        }
        let others = timeline.objects().filter(|(name, _)| !replayed.contains(&hash(name)));
        prefetch(
            &Vec::from_iter(others),
            |(name, _)| match name.kind {
                ObjectKind::Segment(_) => self.objects.segment(name).map(drop),
                _ => self.objects.snapshot(name, &mut |_| Ok(()), |_| Ok(())),
            },
            |(_, size), result| {
                advance(*size);
                note(result)
            },
        )?;
        let mut records = Vec::new();
        shared_records::list(self.objects.store(), &timeline.directory(), u64::MAX, |name, _| {
            records.push(name);
            Ok(true)
        })?;
        prefetch(&records, |name| self.objects.shared_record(name).map(drop), |_, result| note(result))?;
        // Retention deletes objects while a long check runs. That is a problem only if it leaves a hole.
        let relisted = has_deleted_objects.then(|| Archive::list_all(&self.objects, &[timeline.directory()]));
        let relisted = relisted.transpose()?;
        let timeline = relisted.as_ref().map_or(timeline, |archive| &archive.timelines[0]);
        problems.extend(timeline.missing_objects());
        if let Err(error) = timeline.plan(Target::Latest, &mut self.objects.headers())
            && !problems.contains(&error.to_string())
        {
            problems.insert(format!("the latest state cannot be restored: {error}"));
        }
        let warnings = Vec::from_iter(newest.1.then(|| {
            format!(
                "{} was archived from Redis 6.2 or older, which can take neither a restore nor an export; upgrade the \
                 servers to Redis 7.0 or later",
                timeline.directory()
            )
        }));
        Ok(Findings { problems: Vec::from_iter(problems), warnings })
    }
}
