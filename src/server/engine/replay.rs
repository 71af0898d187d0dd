//! The loading phase at startup, and running the commands of the AOF.

use super::Server;
use crate::base::model::carrier::StateRecord;
use crate::base::resp::Writer;
use crate::base::stdx::time::{Duration, Now};
use crate::data::rdb::{Loaded, Position};
use crate::data::store::Keyspace;
use crate::server::persistence::aof::replay::{Replay, ReplayFault, Resolved, resolve};
use crate::server::persistence::integrity::ShutdownPosition;
use crate::server::persistence::loading::Progress;
use crate::server::pipeline::prefetch::prefetch_replay;
use std::sync::Arc;

/// Tick interval while loading, when no other timers are due.
const TICK_INTERVAL: Duration = Duration::from_millis(100);

impl Server {
    /// Enters the loading phase. Call it before accepting connections.
    pub fn loading_begins(&mut self, now: Now) -> Arc<Progress> {
        self.replication.begin_startup_load(&mut self.cx);
        self.persistence.begin_loading(now)
    }

    /// Leaves the loading phase once the data set and the role are in place.
    pub fn loading_ends(&mut self, now: Now) {
        self.persistence.end_loading();
        self.next_cron = now.mono;
        self.blocking.needs_wakeup = true;
        // Apply any AOF change that CONFIG SET made during loading.
        self.log_switched(now);
        self.end_of_turn(now);
    }

    pub(super) fn tick_loading(&mut self, now: Now) {
        self.cx.hub.end_pause(Some(now.mono));
        self.next_cron = now.mono + TICK_INTERVAL;
    }

    /// Call it before [`Server::take_up_role`]. Returns whether the record must be kept.
    pub fn check_shutdown_position(
        &mut self,
        recorded: &ShutdownPosition,
        loaded: Option<&Position>,
    ) -> bool {
        self.persistence.check_shutdown_position(&self.cx, &mut self.replication, recorded, loaded)
    }

    /// Records the position up to which damaged files are intact.
    pub fn set_repairable(&mut self, position: Option<Position>) {
        self.persistence.set_repairable(position);
    }

    /// Undoes a load that has failed.
    pub(crate) fn discard_loaded_data(&mut self, now: Now) {
        let options = self.hash_seed();
        let mut keyspace = Keyspace::with_layout(options.seed, options.databases);
        keyspace.set_limits(options.limits);
        self.load(now, Loaded { keyspace, position: None, expired: 0, functions: Vec::new() });
        self.replication.set_files_modified(false);
        self.replay_ends(now);
    }

    /// Call it if the data files are damaged. Returns false unless this server was a supervised replica, which then
    /// starts empty. Until a full sync, it writes no data files, serves no reads and cannot be promoted.
    pub fn await_resync(&mut self, now: Now) -> bool {
        if !self.is_supervised() || self.replication.supervision().was_master() {
            return false;
        }
        self.discard_loaded_data(now);
        self.replication.set_files_damaged();
        self.persistence.schedule_replacement(&self.cx.config);
        true
    }

    /// Enters the loading state, in which nothing is propagated and no keys expire.
    pub fn replay_begins(&mut self) {
        self.persistence.begin_replay();
    }

    pub fn replay_ends(&mut self, now: Now) {
        self.persistence.end_replay(&mut self.cx, now);
    }

    /// Replays the next chunk of a file.
    pub fn replay(&mut self, replay: &mut Replay, now: Now, piece: &[u8]) -> Result<(), ReplayFault> {
        let mut checksum = *self.persistence.aof_mut().checksum_mut();
        let mut reply = Vec::new();
        let result = replay.feed(piece, &mut checksum, |replay, at, argv, following| {
            prefetch_replay(&self.cx, replay.session().db, replay.commands, following);
            self.replay_command(replay, now, at, argv, &mut reply)
        });
        *self.persistence.aof_mut().checksum_mut() = checksum;
        if replay.take_lacks_records() {
            self.forget_sessions();
            self.messages.reset(&mut self.cx);
        }
        self.replication.set_files_modified(replay.is_modified(self.is_supervised()));
        result
    }

    /// Call it after the last chunk of a file, to apply the batches from which an operator has deleted commands.
    pub fn replay_edited_batches(&mut self, replay: &mut Replay, now: Now) -> Result<(), ReplayFault> {
        while replay.accept_edited_batch() {
            self.replay(replay, now, &[])?;
        }
        Ok(())
    }

    fn replay_command(
        &mut self,
        replay: &mut Replay,
        now: Now,
        at: u64,
        argv: &[&[u8]],
        reply: &mut Vec<u8>,
    ) -> Result<(), ReplayFault> {
        match resolve(&self.cx, at, argv)? {
            Resolved::Cluster(record) => self.apply_cluster_record(record),
            Resolved::StateRecord => match StateRecord::parse(argv[1]) {
                Some(StateRecord::Messages(record)) => {
                    self.messages.load_record(&mut self.cx, now.mono, record)
                }
                Some(record) => self.apply_record(record, false),
                None => {}
            },
            Resolved::Command(id) => {
                let session = replay.session();
                reply.clear();
                let mut out = Writer::new(reply, session.protocol);
                self.call(now, session, id, argv, &mut out);
                replay.check_reply(&mut self.cx, at, argv, reply)?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::config::server::ServerConfig;
    use crate::base::model::info::InfoWriter;
    use crate::base::resp::encode;
    use crate::base::stdx::time::Instant;
    use crate::base::stdx::time::Wall;
    use crate::server::persistence::aof::replay::End;
    use crate::server::{Action, Input};

    fn now() -> Now {
        Now { mono: Instant::from_millis(1), wall: Wall(1_700_000_000_000) }
    }

    fn log(lines: &[&str]) -> Vec<u8> {
        let mut bytes = Vec::new();
        for line in lines {
            match line.strip_prefix('#') {
                Some(_) => bytes.extend_from_slice(format!("{line}\r\n").as_bytes()),
                None => encode::command(&mut bytes, &line.split(' ').collect::<Vec<_>>()),
            }
        }
        bytes
    }

    fn run(bytes: &[u8], step: usize) -> (Server, Replay, Result<End, ReplayFault>) {
        let mut server = Server::new(ServerConfig::default(), 7, now());
        let mut replay = Replay::new(now());
        server.replay_begins();
        replay.begin_file(0);
        for piece in bytes.chunks(step.max(1)) {
            if let Err(fault) = server.replay(&mut replay, now(), piece) {
                return (server, replay, Err(fault));
            }
        }
        let end = server.replay_edited_batches(&mut replay, now()).map(|()| replay.end_file());
        (server, replay, end)
    }

    const SAMPLE_AOF: &[&str] = &[
        "#TS:1700000000",
        "SELECT 0",
        "SET a 1",
        "MULTI",
        "INCR a",
        "INCR a",
        "EXEC",
        "SET t x PXAT 1600000000000",
        "SELECT 3",
        "RPUSH list x y z",
        "#H:aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa",
        "#P:512:3",
    ];

    #[test]
    fn truncated_aof_loads_valid_prefix_and_reports_its_length() {
        let bytes = log(SAMPLE_AOF);
        // End offsets of all complete commands and transactions.
        let mut whole = vec![0];
        for lines in 1..=SAMPLE_AOF.len() {
            let open = SAMPLE_AOF[..lines].contains(&"MULTI") && !SAMPLE_AOF[..lines].contains(&"EXEC");
            if !open {
                whole.push(log(&SAMPLE_AOF[..lines]).len());
            }
        }
        for cut in 0..=bytes.len() {
            let (server, _, end) = run(&bytes[..cut], 7);
            let last = *whole.iter().filter(|&&end| end <= cut).max().unwrap();
            let end = end.unwrap();
            assert_eq!(end, End { valid_bytes: last as u64, is_torn: last < cut }, "cut at {cut}");
            let (again, _, second) = run(&bytes[..last], 1);
            assert!(!second.unwrap().is_torn);
            assert_eq!(again.cx.keyspace.total_len(), server.cx.keyspace.total_len());
        }
        let (server, replay, _) = run(&bytes, bytes.len());
        assert_eq!(server.cx.keyspace.total_len(), 3, "expired keys are kept during replay");
        let position = replay.position().unwrap();
        assert_eq!((position.offset, position.stream_db), (512, 3));
    }

    /// redis-server starts from such an AOF, so this server must too.
    #[test]
    fn commands_may_fail_after_a_gap_annotation() {
        let (server, replay, end) = run(&log(&["SET a 1", "#G", "RENAME nothing b", "SET c 1"]), 9);
        assert!(!end.unwrap().is_torn);
        assert_eq!((server.cx.keyspace.total_len(), replay.commands), (2, 3));
    }

    #[test]
    fn position_is_cleared_by_a_later_command() {
        let mut bytes = log(SAMPLE_AOF);
        bytes.extend(log(&["#TS:1700000001"]));
        assert!(run(&bytes, 100).1.position().is_some());
        bytes.extend(log(&["SET b 1"]));
        assert!(run(&bytes, 100).1.position().is_none());
    }

    fn batch(lines: &[&str]) -> Vec<u8> {
        let body = log(lines);
        [format!("#B:{}\r\n", body.len()).into_bytes(), body].concat()
    }

    #[test]
    fn torn_batch_is_dropped_and_the_previous_position_stays() {
        let first = batch(&["SET a 1", "#H:aaaa", "#P:100:0"]);
        let second = batch(&["SET b \r\n#P:1:0\r\n", "MULTI", "SET c 1", "EXEC", "#H:bbbb", "#P:200:0"]);
        let bytes = [first.clone(), second].concat();
        for cut in first.len()..=bytes.len() {
            let (server, replay, end) = run(&bytes[..cut], 7);
            let position = replay.position().unwrap_or_else(|| panic!("no position after a cut at {cut}"));
            let loaded = (server.cx.keyspace.total_len(), position.replid.as_str(), position.offset);
            let (expected, valid) =
                if cut == bytes.len() { ((3, "bbbb", 200), cut) } else { ((1, "aaaa", 100), first.len()) };
            assert_eq!(loaded, expected, "cut at {cut}");
            assert_eq!(end.unwrap(), End { valid_bytes: valid as u64, is_torn: valid < cut }, "cut at {cut}");
        }
    }

    #[test]
    fn batch_from_which_a_command_was_deleted_is_applied() {
        let bytes = log(&["#B:9000", "SET a 1", "#H:aaaa", "#P:100:0", "#B:9000", "SET b 1", "#P:200:0"]);
        let (server, _, end) = run(&bytes, 7);
        assert_eq!(end.unwrap(), End { valid_bytes: bytes.len() as u64, is_torn: false });
        assert_eq!(server.cx.keyspace.total_len(), 2);
        let damaged = [log(&["#B:9000", "SET a 1"]), b"\0\0".to_vec(), log(&["SET b 1"])].concat();
        assert!(matches!(run(&damaged, 7).2, Err(ReplayFault::Damaged { .. })));
    }

    #[test]
    fn position_inside_an_unfinished_transaction_is_ignored() {
        let bytes = log(&["SET a 1", "#H:aaaa", "#P:100:0", "MULTI", "SET b 1", "#P:200:0"]);
        assert_eq!(run(&bytes, 7).1.position().map(|position| position.offset), Some(100));
    }

    #[test]
    fn corruption_is_reported_with_its_byte_offset() {
        for (lines, text) in [
            (&["SET a 1", "FROBNICATE a"][..], "'FROBNICATE'"),
            (&["SET a 1", "LPUSH a x"], "WRONGTYPE"),
            (&["SET a"], "wrong number of arguments"),
            (&["EXEC"], "without MULTI"),
            (&["MULTI", "MULTI"], "inside MULTI"),
            (&["SELECT 99"], "'SELECT' failed: there is no database 99 here"),
            (&["SET a 1", "COPY a b REPLACE DB 16"], "`databases 17`"),
            (&["SHUTDOWN NOSAVE"], "'SHUTDOWN'"),
        ] {
            let error = run(&log(lines), 3).2.unwrap_err().to_string();
            assert!(error.contains(text) && error.contains("at byte"), "{error}");
        }
        let mut bytes = log(&["SET a 1"]);
        let at = bytes.len();
        bytes.extend_from_slice(b"\0\0\0\0");
        bytes.extend(log(&["SET b 1"]));
        let fault = run(&bytes, 5).2.unwrap_err();
        assert!(matches!(fault, ReplayFault::Damaged { at: found, .. } if found == at as u64), "{fault}");
    }

    fn at(ms: u64) -> Now {
        Now { mono: Instant::from_millis(ms), wall: Wall(1_700_000_000_000 + ms) }
    }

    #[test]
    fn loading_runs_no_background_work_and_exits_immediately() {
        let mut config = ServerConfig::default();
        config.aof.enabled = true;
        let mut server = Server::new(config, 7, at(1));
        let progress = server.loading_begins(at(1));
        progress.expect(200);
        progress.advance(50);
        server.cx.metrics.stats.dirty = 1_000_000;
        let mut actions = Vec::new();
        for ms in (100..100_000).step_by(100) {
            server.handle(at(ms), Input::Tick, &mut actions);
        }
        assert!(actions.is_empty(), "{actions:?}");
        let mut info = InfoWriter::default();
        server.persistence.info(&server.cx, at(100_000), &mut info);
        let info = info.finish();
        assert!(
            info.contains("loading_loaded_perc:25.00") && info.contains("loading_eta_seconds:297"),
            "{info}"
        );
        server.handle(at(100_000), Input::Terminate { by_interrupt: false }, &mut actions);
        assert!(actions.iter().any(|action| matches!(action, Action::Exit { code: 0 })), "{actions:?}");
    }
}
