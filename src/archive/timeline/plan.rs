//! Resolves a moment to a position in each shard, and decides which shard provides each slot.

use super::marks::{Marked, PRECISION_MS};
use super::shard::{Position, Shard};
use super::{Chain, Headers, Timeline};
use crate::archive::format::{ObjectKind, Ownership};
use crate::archive::moment::{FlushId, POSITION_PREFIX, Target};
use crate::base::model::Offset;
use crate::base::model::cluster::SlotSet;
use crate::base::stdx::calendar::rfc3339;
use crate::base::stdx::time::Wall;
use std::cmp::Reverse;
use std::collections::BTreeSet;

/// How long slots may be without an owner, if their new owner fails just as a move commits.
pub(crate) const HANDOVER_MS_MAX: u64 = 60_000;
/// Well above the interval at which an idle shard stores segments.
pub(crate) const SEGMENT_DELAY_MS_MAX: u64 = 40_000;

#[derive(Clone, Debug)]
pub struct Plan {
    pub unix_ms: u64,
    pub parts: Vec<Part>,
    pub warnings: Vec<String>,
}

impl Plan {
    /// For the latest state: the time until which every shard was archived. An idle shard is not behind.
    pub(crate) fn complete_until_ms(&self) -> u64 {
        let ends = self.parts.iter().filter(|part| part.slots.is_some()).map(|Part { chain, .. }| {
            let last = chain.steps.last().map_or(&chain.snapshot, |step| &step.segment);
            match &last.kind {
                ObjectKind::Segment(segment) if segment.period().is_some() => segment.to_ms,
                _ => last.created_ms,
            }
        });
        ends.filter(|&ms| ms.saturating_add(SEGMENT_DELAY_MS_MAX) < self.unix_ms)
            .min()
            .unwrap_or(self.unix_ms)
    }
}

#[derive(Clone, Debug)]
pub struct Part {
    pub chain: Chain,
    /// The slots to take from the result. `None` in a group.
    pub slots: Option<SlotSet>,
    pub unix_ms: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PlanError {
    /// The moment is outside this timeline.
    #[error("{0}")]
    Outside(String),
    /// The moment is in a gap, or needs a missing object.
    #[error("{0}")]
    Gap(String),
    #[error("{0}")]
    Unreadable(String),
}

/// The state of one shard at a position.
#[derive(Clone)]
struct State<'a> {
    shard: &'a Shard,
    position: Position,
    unix_ms: u64,
    ownership: Option<Ownership>,
    /// A later position with the same time, because the clock was set back.
    repeat: Option<Offset>,
    precedes_flush: bool,
}

impl State<'_> {
    fn slots(&self) -> SlotSet {
        self.ownership.as_ref().map(|ownership| ownership.slots.clone()).unwrap_or_default()
    }

    fn layout(&self) -> Option<u64> {
        self.ownership.as_ref().map(|ownership| ownership.layout)
    }

    /// Of two states with the same slot, the lower one provides it. A slot that moves after a flush arrives empty.
    fn precedence(&self) -> (u64, Reverse<Option<u64>>) {
        let flushed_ms = if self.precedes_flush { self.unix_ms } else { u64::MAX };
        (flushed_ms, Reverse(self.layout()))
    }
}

impl Shard {
    /// `known` is the ownership at `position`, if the caller has read it.
    fn state(
        &self,
        position: Position,
        unix_ms: u64,
        known: Option<&Ownership>,
        headers: &mut Headers<'_>,
    ) -> Result<State<'_>, PlanError> {
        let mut ownership = known.cloned();
        if self.path.is_cluster && ownership.is_none() {
            for at in self.lineage(position).take_while(|at| at.offset == position.offset) {
                let segment = self.histories[at.history].furthest_segment(at.offset);
                if let Some(segment) = segment.filter(|it| it.end >= at.offset && ownership.is_none()) {
                    let header = headers(&self.name_of(segment)).map_err(PlanError::Unreadable)?;
                    ownership = header.ownership_at(at.offset).cloned();
                }
            }
        }
        Ok(State { shard: self, position, unix_ms, ownership, repeat: None, precedes_flush: false })
    }

    fn state_of(
        &self,
        marked: &Marked<'_>,
        unix_ms: u64,
        headers: &mut Headers<'_>,
    ) -> Result<State<'_>, PlanError> {
        let position = marked.position();
        self.state(position, unix_ms, marked.header.ownership_at(position.offset), headers)
    }

    fn state_at(&self, unix_ms: u64, headers: &mut Headers<'_>) -> Result<Option<State<'_>>, PlanError> {
        let Some((marked, repeat)) = self.mark_at(unix_ms, headers).map_err(PlanError::Unreadable)? else {
            return Ok(None);
        };
        Ok(Some(State { repeat, ..self.state_of(&marked, unix_ms, headers)? }))
    }

    /// Also accepts an archive that has ended shortly before this time, as that of an idle shard does when all machines
    /// are lost.
    fn state_until(&self, unix_ms: u64, headers: &mut Headers<'_>) -> Result<Option<State<'_>>, PlanError> {
        let state = self.state_at(unix_ms, headers)?;
        if state.is_some() || self.now_ms < unix_ms + SEGMENT_DELAY_MS_MAX {
            return Ok(state);
        }
        let ends = unix_ms.saturating_sub(SEGMENT_DELAY_MS_MAX)..unix_ms;
        Ok(self.latest_state(headers)?.filter(|state| ends.contains(&state.unix_ms)))
    }

    /// Whether it was being archived at this time, and the segment for it is neither stored nor overdue.
    fn awaits_segment(&self, unix_ms: u64) -> bool {
        let last_created_ms = self.histories.iter().map(|history| history.last_created_ms).max().unwrap_or(0);
        self.now_ms < last_created_ms.min(unix_ms) + SEGMENT_DELAY_MS_MAX
            && self.histories.iter().any(|history| history.first_created_ms <= unix_ms)
            && self.segments().all(|segment| segment.to_ms < unix_ms)
    }

    /// The last position of which the archive knows, whether or not it can be restored.
    fn latest_state(&self, headers: &mut Headers<'_>) -> Result<Option<State<'_>>, PlanError> {
        let Some(index) = self.newest_history() else { return Ok(None) };
        let history = &self.histories[index];
        let mut state = match (history.furthest_segment(Offset::MAX), history.parent) {
            (Some(segment), _) => {
                let header = headers(&self.name_of(segment)).map_err(PlanError::Unreadable)?;
                let position = Position { history: index, offset: header.complete };
                Some(self.state(
                    position,
                    segment.time_ms(),
                    header.ownership_at(header.complete),
                    headers,
                )?)
            }
            (None, Some(parent)) => {
                let segment = self.histories[parent.history].furthest_segment(parent.offset);
                let unix_ms = segment.map_or(history.first_created_ms, |segment| segment.time_ms());
                Some(self.state(Position { history: index, ..parent }, unix_ms, None, headers)?)
            }
            (None, None) => None,
        };
        if let Some(snapshot) = history.snapshots.last() {
            let created_ms = snapshot.name.created_ms;
            // Only segments tell a shard's slots, so in a cluster a snapshot that is just ahead of them is of no use.
            let is_newer = |state: &State<'_>| {
                snapshot.position.offset > state.position.offset
                    && (!self.path.is_cluster || created_ms > state.unix_ms + SEGMENT_DELAY_MS_MAX)
            };
            if state.as_ref().is_none_or(is_newer) {
                state = Some(self.state(snapshot.position, created_ms, None, headers)?);
            }
        }
        Ok(state)
    }

    /// The states in which this shard last had each of its recent sets of slots, each with the next layout version
    /// that the shard recorded.
    fn states_before_moves<'a>(
        &self,
        state: &State<'a>,
        since_ms: u64,
        headers: &mut Headers<'_>,
    ) -> Result<Vec<(State<'a>, u64)>, PlanError> {
        let (mut states, mut end, mut slots) = (Vec::new(), state.position.offset, state.slots());
        let mut layouts = BTreeSet::from_iter(state.layout());
        for at in self.lineage(state.position) {
            let segments = self.histories[at.history].segments.iter().rev();
            for segment in segments.filter(|it| it.start <= at.offset && it.time_ms() >= since_ms) {
                let header = headers(&self.name_of(segment)).map_err(PlanError::Unreadable)?;
                for ownership in header.ownership.iter().rev() {
                    if ownership.offset > end || end > segment.end.min(at.offset) {
                        continue;
                    }
                    if ownership.slots != slots {
                        let mark = header.marks.iter().rfind(|mark| mark.offset <= end);
                        let before = State {
                            position: Position { offset: end, ..at },
                            unix_ms: mark.map_or(segment.from_ms, |mark| mark.time_ms),
                            ownership: Some(ownership.clone()),
                            precedes_flush: false,
                            ..state.clone()
                        };
                        let newer = ownership.layout.saturating_add(1);
                        states.push((before, layouts.range(newer..).next().copied().unwrap_or(newer)));
                    }
                    layouts.insert(ownership.layout);
                    (end, slots) = (ownership.offset, ownership.slots.clone());
                }
            }
        }
        states.retain(|(state, _)| state.unix_ms >= since_ms);
        Ok(states)
    }
}

/// `are_all` means that no other shard may have had slots.
pub(super) fn own_all_slots(
    shards: &[&Shard],
    unix_ms: u64,
    are_all: bool,
    headers: &mut Headers<'_>,
) -> Result<bool, PlanError> {
    let mut states = Vec::new();
    for shard in shards {
        states.extend(shard.state_at(unix_ms, headers)?);
    }
    let handover = Handover::within(if are_all { PRECISION_MS } else { 0 });
    Ok(find_owners(states, handover, headers)?.unowned.is_empty())
}

struct Owners<'a> {
    states: Vec<(State<'a>, Option<SlotSet>)>,
    unowned: SlotSet,
}

impl<'a> Owners<'a> {
    fn assign(&mut self, mut states: Vec<State<'a>>) {
        states.sort_by_key(State::precedence);
        for state in states {
            let slots = state.slots().intersection(&self.unowned);
            if !slots.is_empty() {
                self.unowned = self.unowned.difference(&slots);
                self.states.push((state, Some(slots)));
            }
        }
    }
}

/// How old the state of a move's source may be, if no shard has the slots.
#[derive(Clone, Copy)]
struct Handover {
    /// Another shard has not learned of the move, so it may be the target, and has not written to the slots.
    lagging_target_ms: u64,
    /// The target has no state at this time, and may have written to the slots.
    absent_target_ms: u64,
}

impl Handover {
    fn within(ms: u64) -> Self {
        Handover { lagging_target_ms: ms, absent_target_ms: ms }
    }
}

/// The source of a move can give up slots before the target's stream shows them. Nobody writes to them meanwhile, so
/// they come from the source's last state with them.
fn find_owners<'a>(
    states: Vec<State<'a>>,
    handover: Handover,
    headers: &mut Headers<'_>,
) -> Result<Owners<'a>, PlanError> {
    let mut owners = Owners { states: Vec::new(), unowned: SlotSet::all() };
    owners.assign(states.clone());
    if !owners.unowned.is_empty() {
        let mut earlier = Vec::new();
        for state in &states {
            let others = states.iter().filter(|other| other.shard.path != state.shard.path);
            let oldest_layout = others.filter_map(State::layout).min();
            let since_ms = state.unix_ms.saturating_sub(handover.lagging_target_ms);
            for (before, next_layout) in state.shard.states_before_moves(state, since_ms, headers)? {
                if oldest_layout.is_some_and(|layout| layout < next_layout)
                    || before.unix_ms >= state.unix_ms.saturating_sub(handover.absent_target_ms)
                {
                    earlier.push(before);
                }
            }
        }
        owners.assign(earlier);
    }
    Ok(owners)
}

impl Timeline {
    pub fn plan(&self, target: Target, headers: &mut Headers<'_>) -> Result<Plan, PlanError> {
        let (unix_ms, states) = match target {
            Target::Latest => {
                let states: Vec<_> =
                    self.shards.iter().map(|it| it.latest_state(headers)).collect::<Result<_, _>>()?;
                (states.iter().flatten().map(|state| state.unix_ms).max().unwrap_or(0), states)
            }
            Target::Time(unix_ms) => {
                self.check_range(unix_ms)?;
                (
                    unix_ms,
                    self.shards.iter().map(|it| it.state_at(unix_ms, headers)).collect::<Result<_, _>>()?,
                )
            }
            Target::BeforeFlush(id) => self.states_at_position(id, headers)?,
        };
        let (mut parts, mut warnings) = (Vec::new(), BTreeSet::new());
        for (state, slots) in self.select(target, unix_ms, states, headers)? {
            let shard = &state.shard.path.shard;
            if let Some(offset) = state.repeat {
                warnings.insert(format!(
                    "the clock of {shard} was set back, so this time occurred twice; for the other state, give \
                     --at {POSITION_PREFIX}{unix_ms}-{offset}"
                ));
            }
            let delay_ms = if target == Target::Latest { SEGMENT_DELAY_MS_MAX } else { PRECISION_MS };
            if state.unix_ms + delay_ms < unix_ms {
                let time = rfc3339(Wall(state.unix_ms));
                warnings
                    .insert(format!("slots of {shard} are restored as of {time}, their last archived state"));
            }
            let chain = state.shard.chain(state.position).map_err(PlanError::Gap)?;
            // Keys keep expiring while their slots wait for a new owner.
            parts.push(Part { chain, slots, unix_ms: state.unix_ms.max(unix_ms) });
        }
        Ok(Plan { unix_ms, parts, warnings: Vec::from_iter(warnings) })
    }

    fn check_range(&self, unix_ms: u64) -> Result<(), PlanError> {
        let marked = || self.shards.iter().flat_map(Shard::segments).filter(|segment| segment.has_marks());
        if marked().all(|segment| segment.to_ms < unix_ms) {
            return Err(PlanError::Outside(
                "it is after the end of the archive; omit --at for the latest state".into(),
            ));
        }
        if marked().all(|segment| segment.from_ms > unix_ms) {
            return Err(PlanError::Outside("it is before the start of the archive".into()));
        }
        Ok(())
    }

    /// Each shard that the loss affects stops before its own, and the others at the time of the event.
    fn states_at_position(
        &self,
        id: FlushId,
        headers: &mut Headers<'_>,
    ) -> Result<(u64, Vec<Option<State<'_>>>), PlanError> {
        let Some(loss) = self.find_loss(id, headers).map_err(PlanError::Unreadable)? else {
            return Ok((id.time_ms, self.states_at_mark(id, headers)?));
        };
        let (unix_ms, mut states) = (loss.id().time_ms, Vec::new());
        for (index, shard) in self.shards.iter().enumerate() {
            states.push(match loss.members.iter().find(|member| member.shard == index) {
                Some(member) => {
                    let state = shard.state(member.position, member.time_ms, None, headers)?;
                    Some(State { precedes_flush: loss.cause().is_flush(), ..state })
                }
                None => shard.state_until(unix_ms, headers)?,
            });
        }
        Ok((unix_ms, states))
    }

    /// The offset chooses among the states of a time that occurred twice.
    fn states_at_mark(
        &self,
        id: FlushId,
        headers: &mut Headers<'_>,
    ) -> Result<Vec<Option<State<'_>>>, PlanError> {
        let (mut states, mut is_found) = (Vec::new(), false);
        for shard in &self.shards {
            let covering = shard.covering(id.time_ms, headers).map_err(PlanError::Unreadable)?;
            let marked = covering.iter().find(|it| it.position().offset == id.offset);
            is_found |= marked.is_some();
            states.push(match marked {
                Some(marked) => Some(shard.state_of(marked, id.time_ms, headers)?),
                None => shard.state_at(id.time_ms, headers)?,
            });
        }
        let unknown = "there is no such flush or rollback; `vedette archive list` shows the positions";
        if is_found { Ok(states) } else { Err(PlanError::Outside(unknown.into())) }
    }

    /// Takes a state for each shard, and returns those to restore with their slots.
    fn select<'a>(
        &self,
        target: Target,
        unix_ms: u64,
        states: Vec<Option<State<'a>>>,
        headers: &mut Headers<'_>,
    ) -> Result<Vec<(State<'a>, Option<SlotSet>)>, PlanError> {
        // A shard may have received slots, and written to them, while the source's last mark still shows them.
        let awaited = self.shards.iter().find(|shard| self.is_cluster() && shard.awaits_segment(unix_ms));
        if let Some(shard) = awaited.filter(|_| matches!(target, Target::Time(_))) {
            return Err(PlanError::Gap(format!("{} has not stored that time yet", shard.path.shard)));
        }
        let mut absent = self.shards.iter().zip(&states).filter(|(shard, state)| match self.is_cluster() {
            true => {
                state.as_ref().is_none_or(|state| state.ownership.is_none())
                    && shard.has_slots_around(unix_ms).contains(&true)
            }
            false => state.is_none(),
        });
        let are_new = absent.clone().all(|(shard, _)| !shard.has_slots_around(unix_ms)[0]);
        let gap = absent.next().map(|(shard, _)| format!("it is in a gap: {}", shard.describe_gap(unix_ms)));
        let states = states.into_iter().flatten();
        if !self.is_cluster() {
            return gap.map_or_else(
                || Ok(states.map(|state| (state, None)).collect()),
                |gap| Err(PlanError::Gap(gap)),
            );
        }
        // An absent shard may have received the slots and written to them. If its recording began later, no object will
        // improve on the source's state.
        let handover = match gap {
            // A new shard may have no objects yet. Their arrival must not turn a time that was restored into a gap.
            None if matches!(target, Target::Time(_)) => {
                Handover { lagging_target_ms: HANDOVER_MS_MAX, absent_target_ms: PRECISION_MS }
            }
            None => Handover::within(HANDOVER_MS_MAX),
            Some(_) if are_new => Handover::within(PRECISION_MS),
            Some(_) => Handover::within(0),
        };
        let Owners { states, unowned } = find_owners(states.collect(), handover, headers)?;
        if unowned.is_empty() {
            return Ok(states);
        }
        let directory = self.directory();
        let missing = || format!("the shard that owned the slots {unowned} is missing from {directory}");
        Err(PlanError::Gap(gap.unwrap_or_else(missing)))
    }
}
