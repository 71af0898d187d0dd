//! A model of one shard: its replication stream, a master and two replicas that lag, and failovers.

use vedette::archive::record::ServerState;
use vedette::base::model::cluster::SlotSet;
use vedette::base::model::{Address, Offset, ReplId};
use vedette::base::resp::{encode, reply};
use vedette::base::stdx::Rng;

pub(super) const KEYS: usize = 4;
pub(super) const SERVERS: usize = 3;
/// The value of each key. No client ever sees 0, which stands for a deleted key or half a transaction.
pub(super) type Values = [u64; KEYS];

/// Each key stands for a quarter of the slots.
pub(super) fn slots_of(key: usize) -> (u16, u16) {
    (key as u16 * 4096, key as u16 * 4096 + 4095)
}

/// Applies archived bytes.
pub(super) fn replay(values: &mut Values, mut stream: &[u8]) {
    while !stream.is_empty() {
        let (command, length) = reply::parse(stream, 1 << 20).unwrap().expect("half a command");
        let args = command.as_array().unwrap();
        assert_ne!(args[0].as_str(), Some("VEDETTE"), "a replay crosses a restore");
        if args[0].as_str() == Some("SET") {
            values[args[1].as_integer().unwrap() as usize] = args[2].as_integer().unwrap() as u64;
        }
        stream = &stream[length..];
    }
}

/// The state after a transaction or a control command.
#[derive(Clone, Copy)]
pub(super) struct Boundary {
    time_ms: u64,
    wrote_ms: u64,
    pub(super) offset: Offset,
    pub(super) values: Values,
}

pub(super) struct Shard {
    pub(super) replid: ReplId,
    pub(super) parent: Option<(ReplId, Offset)>,
    pub(super) stream: Vec<u8>,
    boundaries: Vec<Boundary>,
    /// The index of the boundary that each server has reached.
    applied: [usize; SERVERS],
    pub(super) lag_ms: [u64; SERVERS],
    pub(super) master: usize,
    /// While the master is down.
    pub(super) promotion_ms: Option<u64>,
    pub(super) ownership: Option<(u64, SlotSet)>,
    has_timestamps: bool,
    backlog_size: u64,
    previous_turn: Boundary,
    next_control_ms: u64,
    /// A promoted master has no slot map until this time.
    map_ms: u64,
    /// The replication IDs that led to the current one, each with the offset at which it ended.
    ancestors: Vec<(ReplId, Offset)>,
    /// The backlog does not reach back before a restart.
    restarted_at: Offset,
    is_off: bool,
    /// How far the master's clock is ahead.
    pub(super) clock_error_ms: i64,
}

impl Shard {
    pub(super) fn new(rng: &mut Rng, has_timestamps: bool, backlog_size: u64) -> Self {
        let first = Boundary { time_ms: 0, wrote_ms: 0, offset: 0, values: [1; KEYS] };
        Shard {
            replid: ReplId::random(rng),
            parent: None,
            stream: Vec::new(),
            boundaries: vec![first],
            applied: [0; SERVERS],
            lag_ms: [0; SERVERS],
            master: 0,
            promotion_ms: None,
            ownership: None,
            has_timestamps,
            backlog_size,
            previous_turn: first,
            next_control_ms: 0,
            map_ms: 0,
            ancestors: Vec::new(),
            restarted_at: 0,
            is_off: false,
            clock_error_ms: 0,
        }
    }

    pub(super) fn addresses() -> [Address; SERVERS] {
        std::array::from_fn(|index| Address::new("server", index as u16))
    }

    pub(super) fn position(&self, server: usize) -> Boundary {
        self.boundaries[self.applied[server]]
    }

    pub(super) fn state(&self, server: usize) -> Option<ServerState> {
        let (is_master, offset) = (server == self.master, self.position(server).offset);
        (!(is_master || self.is_off) || self.promotion_ms.is_none()).then(|| ServerState {
            run_id: server.to_string(),
            is_master,
            replid: self.replid.clone(),
            parent: self.parent.clone(),
            offset,
            backlog_start: Some(offset.saturating_sub(self.backlog_size).max(self.restarted_at)),
            backlog_size: self.backlog_size,
            can_serve: self.promotion_ms.is_none(),
            has_timestamps: self.has_timestamps,
        })
    }

    pub(super) fn append(&mut self, time_ms: u64, commands: &[String], change: impl FnOnce(&mut Values)) {
        for command in commands {
            encode::command(&mut self.stream, &Vec::from_iter(command.split(' ')));
        }
        let before = self.position(self.master);
        let mut values = before.values;
        change(&mut values);
        let wrote_ms = if values == before.values { before.wrote_ms } else { time_ms };
        self.boundaries.push(Boundary { time_ms, wrote_ms, offset: self.stream.len() as u64, values });
        self.applied[self.master] += 1;
    }

    pub(super) fn set(&mut self, time_ms: u64, key: usize, value: u64) {
        self.append(time_ms, &[format!("SET {key} {value}")], |values| values[key] = value);
    }

    pub(super) fn set_slots(&mut self, time_ms: u64, layout: u64, slots: SlotSet) {
        self.append(time_ms, &[format!("REPLCONF vedette-slots {slots}")], |_| ());
        self.ownership = Some((layout, slots));
    }

    pub(super) fn wait_for_replicas(&mut self) {
        self.applied = [self.applied[self.master]; SERVERS];
    }

    pub(super) fn end_turn(&mut self, now_ms: u64) {
        if self.promotion_ms.is_some() {
            return;
        }
        if now_ms >= self.next_control_ms {
            let Boundary { wrote_ms, offset, .. } = self.previous_turn;
            let turn_bytes = self.stream.len() as u64 - offset;
            let slots = self
                .ownership
                .as_ref()
                .filter(|_| now_ms >= self.map_ms)
                .map(|(layout, slots)| format!(":{layout}:{slots}"));
            let [clock_ms, wrote_ms] =
                [now_ms, wrote_ms].map(|ms| ms.saturating_add_signed(self.clock_error_ms));
            let timestamp =
                format!("PING vedette-time:{clock_ms}:{wrote_ms}:{turn_bytes}{}", slots.unwrap_or_default());
            let (command, period) =
                if self.has_timestamps { (timestamp, 100) } else { ("PING".into(), 2000) };
            self.append(now_ms, &[command], |_| ());
            self.next_control_ms = now_ms + period;
        }
        self.previous_turn = self.position(self.master);
        for (applied, lag_ms) in self.applied.iter_mut().zip(self.lag_ms) {
            *applied =
                (*applied).max(self.boundaries.partition_point(|it| it.time_ms + lag_ms <= now_ms) - 1);
        }
    }

    /// All servers stop, and will return with their state at `saved_ms`.
    pub(super) fn lose_power(&mut self, saved_ms: u64, return_ms: u64) {
        let saved = self.boundaries.partition_point(|it| it.time_ms <= saved_ms) - 1;
        self.applied = [saved; SERVERS];
        self.restarted_at = self.boundaries[saved].offset;
        (self.promotion_ms, self.is_off) = (Some(return_ms), true);
    }

    /// Promotes either replica, so the archiver may have read further on the other.
    pub(super) fn promote(&mut self, rng: &mut Rng) {
        self.master = (self.master + rng.usize(1..SERVERS)) % SERVERS;
        let last = self.applied[self.master];
        self.applied = self.applied.map(|applied| applied.min(last));
        self.boundaries.truncate(last + 1);
        self.previous_turn = self.boundaries[last];
        self.stream.truncate(self.previous_turn.offset as usize);
        let offset = self.previous_turn.offset;
        let mut parent = std::mem::replace(&mut self.replid, ReplId::random(rng));
        // A saved file has the replication ID of its time.
        while let Some((ancestor, _)) = self.ancestors.pop_if(|(_, end)| self.is_off && *end > offset) {
            parent = ancestor;
        }
        self.ancestors.push((parent.clone(), offset));
        (self.parent, self.is_off) = (Some((parent, offset)), false);
        let now_ms = self.promotion_ms.take().unwrap();
        self.map_ms = now_ms + rng.u64(..500);
        // It may have restarted, and then does not know the time of the last write.
        self.previous_turn.wrote_ms = now_ms;
        self.next_control_ms = now_ms;
    }
}
