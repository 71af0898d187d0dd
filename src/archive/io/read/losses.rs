//! The flushes and rollbacks to list, and the warning about a recent one.

use super::{Archive, ReadError};
use crate::archive::format::Segment;
use crate::archive::record::{Effect, Scanner};
use crate::archive::timeline::{Cause, Loss, Plan, Step, Timeline};
use crate::base::stdx::calendar::rfc3339;
use crate::base::stdx::time::Wall;
use crate::data::backup::RESTORE_FLUSH;

/// An operator who restores a moment this soon after a loss probably wants the state before it.
pub(super) const RECENT_MS: u64 = 3_600_000;
/// Each costs a request, and an application may flush a database all day.
const FLUSH_SEGMENTS_LISTED: usize = 1000;
/// A rollback of more segments than this is assumed to have discarded a write.
const ROLLBACK_SEGMENTS_READ: usize = 16;
/// A SELECT may precede the flush.
const FLUSH_BYTES_MAX: usize = 64;

impl Archive {
    /// Also returns warnings about flushes that are not listed.
    pub(crate) fn flushes(&self, timeline: &Timeline) -> (Vec<Loss>, Vec<String>) {
        let (mut warnings, mut is_unreadable) = (Vec::new(), false);
        let (events, omitted) = timeline.flushes(FLUSH_SEGMENTS_LISTED, &mut |name| {
            let segment = (!is_unreadable).then(|| self.objects.segment(name))?;
            let segment = segment.map_err(|error| {
                // Damage affects one object, but an outage or a missing key affects all.
                is_unreadable = matches!(error, ReadError::Failed(_));
                warnings.push(format!("flushes are missing from the list: {error}"));
            });
            segment.ok().map(|(segment, _)| segment.header)
        });
        if omitted > 0 {
            warnings.push(format!("at least {omitted} older flushes are not listed"));
        }
        (events, warnings)
    }

    /// The rollbacks and restarts that may have lost writes.
    pub(crate) fn rollbacks(&self, timeline: &Timeline) -> Vec<Loss> {
        timeline.rollbacks().into_iter().filter(|loss| self.may_have_lost_writes(timeline, loss)).collect()
    }

    /// Names the last loss before the moment, and the first recent one. A repeated flush leaves nothing before the last.
    pub(super) fn recent_loss_warnings(&self, timeline: &Timeline, plan: &Plan) -> Vec<String> {
        let recent = timeline.recent_losses(plan, RECENT_MS, &mut self.objects.headers()).into_iter();
        let mut losses = recent
            .filter(|it| it.cause().is_flush() || self.may_have_lost_writes(timeline, it))
            .take_while(|it| !self.is_start_of_restore(timeline, it))
            .filter(|it| it.is_restorable);
        let last = losses.next();
        losses.last().iter().chain(&last).map(advice).collect()
    }

    /// Most failovers discard only timestamps and pings.
    fn may_have_lost_writes(&self, timeline: &Timeline, loss: &Loss) -> bool {
        let lacks_writes = |steps: &Vec<Step>| {
            let mut scanner = Scanner::new(0);
            steps.iter().all(|step| self.bytes(step).is_some_and(|bytes| !has_write(&mut scanner, &bytes)))
        };
        !timeline
            .lost_bytes(loss, ROLLBACK_SEGMENTS_READ)
            .iter()
            .all(|steps| steps.as_ref().is_some_and(lacks_writes))
    }

    fn is_start_of_restore(&self, timeline: &Timeline, loss: &Loss) -> bool {
        let first = timeline.lost_bytes(loss, 1).into_iter().flatten().flatten().next();
        let bytes = first.filter(|_| loss.cause() == Cause::FlushAll).and_then(|step| self.bytes(&step));
        bytes.is_some_and(|bytes| {
            let start = &bytes[..bytes.len().min(FLUSH_BYTES_MAX)];
            start.windows(RESTORE_FLUSH.len()).any(|window| window == RESTORE_FLUSH.as_bytes())
        })
    }

    fn bytes(&self, step: &Step) -> Option<Vec<u8>> {
        let (Segment { name, mut stream, .. }, _) = self.objects.segment(&step.segment).ok()?;
        Some(stream.split_off((step.range.start - name.start) as usize))
    }
}

fn advice(loss: &Loss) -> String {
    let (time, position) = (rfc3339(Wall(loss.id().time_ms)), loss.position());
    match loss.cause() {
        Cause::Rollback(_) => format!(
            "this moment follows a rollback: a new master lacked writes up to {time}; to get them, give --at {position}"
        ),
        Cause::Restart => format!(
            "this moment follows a restart that may have lost data; for the state at {time}, give --at {position}"
        ),
        flush => {
            format!("this moment follows a {} at {time}; to undo it, give --at {position}", flush.name())
        }
    }
}

/// Bytes that cannot be parsed count as a write.
fn has_write(scanner: &mut Scanner, mut bytes: &[u8]) -> bool {
    while !bytes.is_empty() {
        if !matches!(
            scanner.scan(&mut bytes),
            Ok(None | Some(Effect::None | Effect::Timestamp(_) | Effect::Slots(_)))
        ) {
            return true;
        }
    }
    false
}
