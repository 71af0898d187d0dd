//! The hot path: a batch of requests of one session, run in one call under the engine's lock.

use super::batch_time::BatchTime;
use super::proxy::ProxyOutcome;
use super::role_loss::is_role_error;
use crate::base::resp::encode::SharedBulk;
use crate::base::resp::spec::{BLOCKING, MAY_REPLICATE, READONLY, RUNS_SCRIPT, SUPERVISOR, WRITE};
use crate::base::resp::{Batch, Writer, proxy};
use crate::base::session::open_batch::BatchNumber;
use crate::base::session::outbox::{Drained, Hold};
use crate::base::session::{Class, Close, ReplyMode, Session, SessionId, Stop, Turn};
use crate::base::stdx::time::{Instant, Now};
use crate::data::commands::CommandError;
use crate::server::common::pacer::BURST_BYTES_MAX;
use crate::server::common::table::CommandId;
use crate::server::metrics::calls::Call;
use crate::server::pipeline::admit::{Rejection, unknown};
use crate::server::pipeline::prefetch;
use crate::server::pipeline::route::is_routing_error;
use crate::server::pipeline::transaction::bypasses_queue;
use crate::server::proxied::link;
use crate::server::proxied::records::{self, ScriptId};
use crate::server::{Level, Server};
use smallvec::SmallVec;

/// A batch ends after this much output, so that the kernel copies it while it is in the CPU cache. Earlier unsent replies
/// do not count: every batch would end after one request, and the rest would be parsed again each time.
const BATCH_REPLY_BYTES_MAX: usize = 256 * 1024;

/// Requests with up to this many arguments need no allocation.
const INLINE_ARGS: usize = 32;

/// The requests of `batch` from the index `next` on.
#[derive(Clone, Copy)]
pub(super) struct Requests<'a> {
    pub(super) batch: &'a Batch,
    pub(super) buffer: &'a [u8],
    pub(super) next: usize,
}

impl Server {
    /// Runs the requests of `batch`, parsed from `buffer`, and appends their replies to `out`. The first
    /// request runs at `now`. `stopwatch` reads the monotonic clock, and is called after each request.
    pub fn execute_batch(
        &mut self,
        now: Now,
        id: SessionId,
        batch: &Batch,
        buffer: &[u8],
        stopwatch: &dyn Fn() -> Instant,
        out: &mut Vec<u8>,
    ) -> Turn {
        let Some(mut session) = self.cx.hub.take(id) else {
            let stop = Stop::Close;
            return Turn { executed: 0, stop, gated: None, authenticated: false };
        };
        let requests = Requests { batch, buffer, next: 0 };
        let mut time = BatchTime::new(now, stopwatch);
        let mut turn =
            Turn { executed: 0, stop: Stop::No, gated: None, authenticated: session.authenticated };
        if !session.is_attached {
            turn = self.run_batch::<false>(&mut time, &mut session, requests, out);
        }
        // The batch may have begun with VPROXY ATTACH.
        if session.is_attached && turn.stop == Stop::No {
            let rest = Requests { next: turn.executed, ..requests };
            let last = self.run_link_batch(&mut time, &mut session, rest, out);
            turn = Turn { gated: Hold::join(turn.gated, last.gated), ..last };
        }
        self.cx.hub.put_back(session);
        self.end_of_turn(time.now());
        turn
    }

    /// Compiled twice, so that other clients pay nothing per request for the links of a proxy.
    pub(super) fn run_batch<const IS_ATTACHED: bool>(
        &mut self,
        time: &mut BatchTime<'_>,
        session: &mut Session,
        Requests { batch, buffer, next }: Requests<'_>,
        out: &mut Vec<u8>,
    ) -> Turn {
        let id = session.id;
        if !IS_ATTACHED {
            session.last_interaction = time.now().mono;
        }
        let out_before = out.len();
        // Messages already queued for this session precede its replies.
        let drained = drain_before_reply(session, out);
        session.close |= drained.close.is_some();
        let mut gated = drained.gated;
        // A forcibly closed session may have received a partial message, so nothing may follow it.
        let is_closed =
            drained.close.is_some_and(|how| how == Close::Now || session.outbox.closes_gracefully());
        let mut stop =
            if is_closed || (IS_ATTACHED && session.outbox.is_closed_now()) { Stop::Close } else { Stop::No };
        let snapshot_bytes_max = self.cx.keyspace.snapshot_data_bytes() + BURST_BYTES_MAX;
        let (mut executed, mut argv) = (next, SmallVec::<_, INLINE_ARGS>::new());
        while executed < batch.len() && stop == Stop::No {
            self.prefetch_batch(session.db, batch, executed, buffer);
            argv.clear();
            batch.words(executed, buffer).for_each(|word| argv.push(word));
            executed += 1;
            if argv.is_empty() {
                continue;
            }
            let now = time.now();
            if IS_ATTACHED {
                if proxy::is_command(argv[0]) {
                    match self.proxy_command(now, session, &argv, out) {
                        ProxyOutcome::Done(hold) => {
                            gated = Hold::join(gated, hold);
                            stop =
                                stop_after_request(session, out.len() - out_before, executed < batch.len());
                        }
                        ProxyOutcome::Postponed => (executed, stop) = (executed - 1, Stop::Blocked),
                    }
                    continue;
                }
                if session.link.is_halted {
                    continue;
                }
                session.last_interaction = now.mono;
            }
            let request_bytes = batch.bytes_of(executed) - batch.bytes_of(executed - 1);
            if self.cx.config.clients_bytes_max() > 0 {
                // A reused buffer may have far more capacity than this client needs.
                let output_bytes = out.capacity().min(2 * out.len());
                let unreported = output_bytes.saturating_sub(session.outbox.output_buffer_bytes())
                    + buffer.len().saturating_sub(session.outbox.input());
                self.evict_clients(Some((session, unreported)));
                if session.outbox.is_closed_now() {
                    stop = Stop::Close;
                    break;
                }
            }
            let admission = match self.renames.translate(&mut argv) {
                false => Some(Err(unknown(&argv).into())),
                true if self.cx.hub.is_leaving() && self.must_wait_for_master(session, &argv) => None,
                true => Some(self.admit(now, session, &argv)),
            };
            // Admission may evict keys, and their invalidations precede a reply that shows them as missing.
            if session.tracks && session.outbox.has_pending() {
                let drained = drain_before_reply(session, out);
                gated = Hold::join(gated, drained.gated);
                session.close |= drained.close.is_some();
            }
            let (mark, is_replica) = (out.len(), session.class == Class::Replica);
            let room_bytes = self.reply_bytes_max(session.class);
            let mut writer = Writer::with_room(out, session.protocol, room_bytes);
            writer.set_latest_forms(self.cx.config.compatibility.has_latest_forms());
            // This excludes EXEC and scripts, which may read or discard the reply to a GET, and replies that are kept
            // for a proxy.
            let shared_bytes_min = if IS_ATTACHED { records::REPLY_BYTES_MAX } else { 0 };
            writer
                .allow_shared_bulk((self.sends_shared_bulks && argv.len() == 2).then_some(shared_bytes_min));
            let mut is_role_refusal = false;
            let ran = match admission {
                Some(Ok(command)) => self.request::<IS_ATTACHED>(now, session, command, &argv, &mut writer),
                // VPROXY is not in the command table.
                Some(Err(Rejection::Error(_))) if !is_replica && proxy::is_command(argv[0]) => {
                    self.link_command(now, session, proxy::Request::parse(&argv), &mut writer);
                    stop = stop_after_request(session, out.len() - out_before, false);
                    if session.is_attached {
                        break;
                    }
                    continue;
                }
                Some(Err(Rejection::Unavailable(refusal))) => {
                    self.refuse_on_link(now, session, &refusal, &mut writer);
                    RequestOutcome::Refused
                }
                Some(Err(Rejection::Error(refusal))) => {
                    is_role_refusal = self.refuse(session, &argv, &refusal, &mut writer);
                    RequestOutcome::Refused
                }
                Some(Err(Rejection::Held)) => RequestOutcome::Held,
                None => RequestOutcome::Paused,
            };
            let (is_truncated, shared_bulk) = (writer.is_full(), writer.take_shared_bulk());
            let shared_bytes = shared_bulk.as_ref().map_or(0, |bulk| bulk.bytes.len());
            match ran {
                RequestOutcome::Done { command, wrote, batch: shown, .. } => {
                    gated = Hold::join(
                        gated,
                        self.commits.reply_hold(&self.cx, &self.persistence, session, wrote, shown),
                    );
                    let reply_bytes = out.len() - mark + shared_bytes;
                    let call = Call { command, took: time.lap(), request_bytes, reply_bytes };
                    match session.blocked {
                        true => self.cx.recorder().record_blocked_call(now, id, call, &argv),
                        false => self.cx.recorder().record_client_call(now, session, call, &argv),
                    }
                }
                // CLIENT CACHING NO must not pass on to the next request, whose keys the client will cache.
                RequestOutcome::Refused if session.multi.is_none() || session.link.is_halted => {
                    self.cx.hub.tracking.command_ended(id);
                }
                RequestOutcome::Refused | RequestOutcome::Queued => {}
                RequestOutcome::AwaitsAck => {
                    executed -= 1;
                    link::request_ack(session, out);
                    break;
                }
                RequestOutcome::Paused | RequestOutcome::Held => {
                    executed -= 1;
                    if matches!(ran, RequestOutcome::Paused) {
                        self.cx.hub.wait_for_end_of_pause(id);
                    }
                    stop = Stop::Blocked;
                    break;
                }
            }
            if is_role_refusal || matches!(ran, RequestOutcome::Done { is_refused: true, .. }) {
                self.close_instead_of_refusing(now.mono, session, out, mark);
            }
            // After a rolled-back switchover a pop can block here, and a closed session would lose its element.
            if session.leaves && !session.blocked {
                session.close = true;
                session.outbox.close_gracefully();
            }
            apply_reply_mode(session, out, mark);
            if is_replica {
                // A reply to a replica would corrupt the RDB transfer or count as replication stream bytes.
                out.truncate(mark);
            }
            if is_truncated || out.len() - mark > room_bytes {
                out.truncate(mark);
                session.close = true;
                session.outbox.kill(Close::AfterFlush);
                let peer = session.peer_text();
                self.cx.log(
                    Level::Warning,
                    format!("closed {peer}: one reply is larger than client-output-buffer-limit allows"),
                );
            }
            // The reply may have been discarded above.
            let mut shared_bulk = shared_bulk.filter(|_| out.len() > mark);
            if IS_ATTACHED && !session.blocked && !session.link.is_halted {
                let changed = matches!(ran, RequestOutcome::Done { needs_record: true, .. });
                self.record_reply(id, changed, out, mark, shared_bulk.as_deref_mut());
            }
            // Messages that this request sent to its own session follow its reply. PUBLISH is the exception:
            // Redis delivers the message first and then replies with the count.
            if session.outbox.has_pending() {
                let publishes = matches!(session.last_command, "publish" | "spublish");
                let reply = if publishes { out.split_off(mark) } else { Vec::new() };
                let drained = drain_before_reply(session, out);
                out.extend_from_slice(&reply);
                gated = Hold::join(gated, drained.gated);
                session.close |= drained.close.is_some();
            }
            stop = stop_after_request(session, out.len() - out_before, executed < batch.len());
            let is_burst = self.cx.keyspace.snapshot_data_bytes() > snapshot_bytes_max;
            if is_burst {
                self.flush_early_output();
            }
            if (is_burst || shared_bulk.is_some()) && stop == Stop::No && executed < batch.len() {
                stop = Stop::Yield;
            }
            if shared_bulk.is_some() {
                self.shared_bulk = shared_bulk;
            }
        }
        if IS_ATTACHED {
            self.end_recording(id, session.db);
        }
        self.cx.metrics.stats.input_bytes += (batch.bytes_of(executed) - batch.bytes_of(next)) as u64;
        let output_bytes =
            out.len() - out_before + self.shared_bulk.as_ref().map_or(0, |bulk| bulk.bytes.len());
        self.cx.metrics.stats.output_bytes += output_bytes as u64;
        if gated.is_some_and(|hold| !self.commits.is_committed(hold.batch)) {
            self.commits.count_held_bytes(output_bytes);
        }
        Turn { executed, stop, gated, authenticated: session.authenticated }
    }

    /// Names the buffer of the next batch, which a stored value may then keep. Reset it after that batch.
    pub(crate) fn set_large_request(&mut self, buffer: Option<std::sync::Arc<Vec<u8>>>) {
        self.cx.keyspace.set_large_request(buffer);
    }

    /// From now on, the caller of [`Server::execute_batch`] must send the result of [`Server::take_shared_bulk`] too.
    pub(crate) fn send_shared_bulks(&mut self) {
        self.sends_shared_bulks = true;
    }

    /// The large string in the last reply of a batch.
    #[inline]
    pub(crate) fn take_shared_bulk(&mut self) -> Option<Box<SharedBulk>> {
        self.shared_bulk.take()
    }

    /// Prefetches the memory that the first request in each of `inputs` is likely to need.
    pub(crate) fn look_ahead(&self, first: SessionId, inputs: &[&[u8]]) {
        prefetch::look_ahead(&self.cx, first, inputs);
    }

    #[inline]
    pub(crate) fn prefetch_batch(&self, db: usize, batch: &Batch, next: usize, buffer: &[u8]) {
        prefetch::prefetch_batch(&self.cx, db, batch, next, buffer);
    }

    /// Caps a reply at half of the machine's memory even without a configured limit, because a tiny request
    /// can ask for any number of random members.
    #[inline]
    fn reply_bytes_max(&self, class: Class) -> usize {
        let half = match self.memory.machine_bytes() {
            0 => usize::MAX,
            bytes => usize::try_from(bytes / 2).unwrap_or(usize::MAX),
        };
        self.cx.hub.settings.output_bytes_max(class).min(half)
    }

    /// Queues, postpones or runs an admitted request.
    fn request<const IS_ATTACHED: bool>(
        &mut self,
        now: Now,
        session: &mut Session,
        id: CommandId,
        argv: &[&[u8]],
        out: &mut Writer<'_>,
    ) -> RequestOutcome {
        let spec = self.cx.table.entry(id).spec;
        if session.multi.is_some() && !bypasses_queue(spec.name) {
            // The command statistics count it when `EXEC` runs it.
            let flags = self.flags_of_request(&spec, argv);
            self.transactions.queue(&self.cx, session, id, flags, argv, out);
            return RequestOutcome::Queued;
        }
        if self.cx.hub.pause.is_some() {
            let flags = self.transactions.flags(session.id) | self.flags_of_request(&spec, argv);
            let exempt = session.class == Class::Replica
                || self.cluster.is_bus_request(&self.cx, session, spec.name, argv)
                || self.is_exempt_from_pause(session, spec.name, argv);
            let writes = flags & (WRITE | MAY_REPLICATE) != 0
                || self.is_read_paused(now, session, id, argv)
                || self.starts_message_history(session, spec.name);
            if !exempt && self.cx.hub.is_paused(now.mono, writes) {
                return RequestOutcome::Paused;
            }
        }
        if self.replication.lacks_lease(now.mono) && self.hold_for_lease(now.mono, session, id, argv) {
            return RequestOutcome::Held;
        }
        if self.access().reads_need_lease() && self.must_wait_for_commits(now.mono, session, id, argv) {
            self.hold_request_until_retry(now.mono, session, &spec);
            return RequestOutcome::Held;
        }
        let is_recorded = IS_ATTACHED && self.needs_record(session.id, &spec);
        let script = (is_recorded && spec.has(RUNS_SCRIPT)).then(|| ScriptId::of(argv));
        if is_recorded && spec.has(BLOCKING) {
            // Other clients run before the effects of a blocked command.
            self.end_recording(session.id, session.db);
            self.cx.completions.release_reads();
        }
        if is_recorded && !self.cx.completions.admit_write(session.id, &spec, script, out.since(0)) {
            return RequestOutcome::AwaitsAck;
        }
        if IS_ATTACHED {
            self.begin_recording(session, id);
        }
        self.commits.begin_request();
        let (mark, wrote_before) = (out.len(), self.propagation.writes);
        self.call(now, session, id, argv, out);
        // Scripts and some subcommands pass admission, and are refused only when they write.
        let is_refused = !session.blocked
            && (self.scripting.take_role_refusal(session.id) || out.since(mark).starts_with(b"-READONLY "))
            && self.propagation.writes == wrote_before;
        if session.tracks && session.multi.is_none() && spec.name != "client" {
            self.cx.hub.tracking.command_ended(session.id);
        }
        // Before blocked clients are served: their writes must not delay the reply to a lease or an acknowledgement.
        let (changed, batch) = (self.propagation.writes != wrote_before, self.commits.batch_of_request());
        if let Some(script) = script {
            self.cx.completions.note_script_call(script, changed || session.blocked);
        } else if IS_ATTACHED && !is_recorded && !out.has_shared_bulk() {
            self.note_read(now, session, (id, argv), out, mark);
        }
        self.serve_ready(now);
        if changed && spec.name == "flushall" && self.persistence.defer_flush_reply(&mut self.cx, session) {
            self.cx.completions.push_deferred_write(session.id, out.since(mark));
            out.truncate(mark);
        }
        // A new cluster map can delete keys. A sentinel whose reply waited for an AOF base would start a failover.
        let is_exempt = || spec.has(SUPERVISOR) && self.persistence.aof().replies_await_base();
        let wrote = spec.has(WRITE) || (changed && !is_exempt());
        if wrote {
            session.reads_replica = false;
        } else if self.replication.is_replica() && spec.has(READONLY) {
            session.reads_replica = true;
        }
        RequestOutcome::Done { command: id, wrote, needs_record: changed && is_recorded, batch, is_refused }
    }

    /// Returns whether the server's role or lease is the reason.
    fn refuse(
        &mut self,
        session: &mut Session,
        argv: &[&[u8]],
        refusal: &CommandError,
        out: &mut Writer<'_>,
    ) -> bool {
        let text = refusal.to_string();
        self.cx.metrics.stats.error(&text);
        let is_exec = argv[0].eq_ignore_ascii_case(b"exec");
        if session.multi.is_some() {
            if is_exec {
                self.transactions.forget(session.id);
                session.multi = None;
                session.watching = 0;
            } else {
                self.transactions.fail(session.id);
            }
        }
        if is_exec && !is_routing_error(&text) {
            let reason = text.strip_prefix("ERR ").unwrap_or(&text);
            out.error(&format!("EXECABORT Transaction discarded because of: {reason}"));
        } else {
            out.error(&text);
        }
        is_role_error(text.as_bytes())
    }
}

#[inline]
fn stop_after_request(session: &Session, batch_reply_bytes: usize, has_more: bool) -> Stop {
    if session.close {
        Stop::Close
    } else if session.blocked {
        Stop::Blocked
    } else if batch_reply_bytes > BATCH_REPLY_BYTES_MAX && has_more {
        Stop::Yield
    } else {
        Stop::No
    }
}

/// Drains the outbox, so that a reply neither splits a message nor precedes an older invalidation. A replica
/// gets no replies, so it is drained only as far as it reads: each ACK would otherwise copy its backlog.
fn drain_before_reply(session: &Session, out: &mut Vec<u8>) -> Drained {
    match session.class {
        Class::Replica if session.outbox.unsent_bytes() > 0 && !session.outbox.is_closed_now() => {
            Drained::default()
        }
        Class::Replica => session.outbox.drain(out),
        _ => session.outbox.drain_all(out),
    }
}

enum RequestOutcome {
    Done {
        command: CommandId,
        wrote: bool,
        /// The request is a write of an attached link, and had effects.
        needs_record: bool,
        /// On a synchronous master, the newest batch that the reply shows.
        batch: Option<BatchNumber>,
        /// The request wrote nothing, because the server lacks the role or the lease.
        is_refused: bool,
    },
    Refused,
    /// Queued in MULTI; EXEC will run it.
    Queued,
    Paused,
    /// The request waits for the write lease or for commits, or until cluster mode can route it.
    Held,
    /// The write waits until the proxy has confirmed earlier replies.
    AwaitsAck,
}

/// Applies CLIENT REPLY OFF and SKIP. Subscription confirmations are messages, not replies, and are still
/// sent because clients wait for them.
#[inline]
fn apply_reply_mode(session: &mut Session, out: &mut Vec<u8>, mark: usize) {
    if session.reply_mode == ReplyMode::On {
        return;
    }
    session.drops_blocked_reply = session.blocked;
    let confirms = session.last_command.ends_with("subscribe") && matches!(out.get(mark), Some(b'*' | b'>'));
    if !confirms {
        out.truncate(mark);
    }
    session.reply_mode = match session.reply_mode {
        ReplyMode::SkipNext => ReplyMode::SkipThis,
        ReplyMode::SkipThis => ReplyMode::On,
        other => other,
    };
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::config::server::ServerConfig;
    use crate::base::resp::{Limits, Parser};
    use crate::base::session::Outbox;
    use crate::server::Input;
    use std::sync::Arc;

    /// Runs `requests` as one batch of a new session.
    fn run(server: &mut Server, now: Now, requests: &[u8], out: &mut Vec<u8>) -> (Turn, Arc<Outbox>) {
        let (outbox, mut batch) = (Arc::new(Outbox::default()), Batch::default());
        let id = server.open_unix(now, &"socket".into(), outbox.clone()).unwrap().0;
        batch.fill(&mut Parser::default(), requests, &Limits::AFTER_AUTH, usize::MAX).unwrap();
        (server.execute_batch(now, id, &batch, requests, &|| now.mono, out), outbox)
    }

    #[test]
    fn only_its_own_replies_end_a_batch() {
        let now = Now::at_millis(1000);
        let mut server = Server::new(ServerConfig::default(), 1, now);
        let requests = b"PING\r\nSETRANGE a 300000 x\r\nGET a\r\nPING\r\n";
        let (turn, _) = run(&mut server, now, requests, &mut vec![0; 2 << 20]);
        assert_eq!((turn.executed, turn.stop), (3, Stop::Yield));
    }

    #[test]
    fn shared_strings_give_the_same_replies_as_copied_ones() {
        let requests =
            b"SETRANGE a 100000 x\r\nGET a\r\nAPPEND a y\r\nGET a\r\nGET a\r\nMULTI\r\nGET a\r\nEXEC\r\n\
            CLIENT REPLY SKIP\r\nGET a\r\nEVAL \"return redis.call('get','a')\" 0\r\nGET a\r\n";
        let [(copied, none), (shared, count)] = [false, true].map(|shares| {
            let now = Now::at_millis(1000);
            let mut server = Server::new(ServerConfig::default(), 1, now);
            server.sends_shared_bulks = shares;
            let id = server.open_unix(now, &"socket".into(), Arc::default()).unwrap().0;
            let (mut rest, mut out, mut bulks) = (&requests[..], Vec::new(), Vec::new());
            while !rest.is_empty() {
                let mut batch = Batch::default();
                batch.fill(&mut Parser::default(), rest, &Limits::AFTER_AUTH, usize::MAX).unwrap();
                let turn = server.execute_batch(now, id, &batch, rest, &|| now.mono, &mut out);
                rest = &rest[batch.bytes_of(turn.executed)..];
                bulks.extend(server.take_shared_bulk());
            }
            bulks.iter().rev().for_each(|bulk| drop(out.splice(bulk.at..bulk.at, bulk.bytes.clone())));
            assert_eq!(server.cx.metrics.stats.output_bytes, out.len() as u64);
            (out, bulks.len())
        });
        assert!(copied == shared);
        assert_eq!((none, count), (0, 4));
    }

    #[test]
    fn idle_time_begins_when_a_blocked_client_is_served() {
        let at = Now::at_millis;
        let mut server = Server::new(ServerConfig { timeout_s: 2, ..ServerConfig::default() }, 1, at(1000));
        let (_, worker) = run(&mut server, at(1000), b"BLPOP jobs 0\r\n", &mut Vec::new());
        run(&mut server, at(9000), b"RPUSH jobs one\r\n", &mut Vec::new());
        for (ms, is_closed) in [(9000, false), (10_900, false), (11_100, true)] {
            server.handle(at(ms), Input::Tick, &mut Vec::new());
            assert_eq!(worker.is_closed_now(), is_closed, "{ms}");
        }
    }
}
