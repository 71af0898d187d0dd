//! Steps one I/O thread manually, with an echo service.

#[path = "batch_tests.rs"]
mod batches;

use super::*;
use crate::base::resp::{Batch, Protocol, Writer};
use crate::base::session::outbox::Hold;
use crate::base::session::{Close, GateDecision, Refusal, SessionId, Stop, Turn};
use crate::server::io::net::output::Output;
use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::AtomicUsize;

/// Far more than a socket holds.
const UNTAKEN_BYTES_MAX: usize = 24 << 20;

/// Replies to each request with its first argument. Sessions are numbered from 0.
#[derive(Default)]
struct EchoService {
    outboxes: Mutex<Vec<Arc<Outbox>>>,
    ended: Mutex<Vec<SessionId>>,
    has_password: AtomicBool,
    /// Closes the write gate, so that every reply waits.
    is_gate_closed: AtomicBool,
    waiting: Mutex<Vec<Waker>>,
    /// Per-session overrides of the gate decision.
    gate_overrides: Mutex<BTreeMap<SessionId, GateDecision>>,
    /// Overrides that take effect when the log is written.
    gate_overrides_after_log: Mutex<BTreeMap<SessionId, GateDecision>>,
    /// The size of each batched read.
    batch_sizes: Mutex<Vec<usize>>,
    idle_steps: AtomicUsize,
}

impl Service for EchoService {
    fn open(&self, _: SocketAddr, _: SocketAddr, outbox: Arc<Outbox>) -> Result<(SessionId, bool), Refusal> {
        let mut outboxes = self.outboxes.lock();
        outboxes.push(outbox);
        Ok((outboxes.len() as u64 - 1, !self.has_password.load(Ordering::Relaxed)))
    }

    fn open_unix(&self, _: &Arc<str>, outbox: Arc<Outbox>) -> Result<(SessionId, bool), Refusal> {
        let nowhere = (Ipv4Addr::LOCALHOST, 0).into();
        self.open(nowhere, nowhere, outbox)
    }

    /// `BLOCK` gets no reply until the outbox resumes it.
    fn run(&self, id: SessionId, batch: &Batch, buffer: &[u8], out: &mut Output) -> Turn {
        let (mut executed, mut stop) = (0, Stop::No);
        while executed < batch.len() && stop == Stop::No {
            match batch.argv(executed, buffer)[0] {
                b"BLOCK" => stop = Stop::Blocked,
                b"YIELD" => stop = Stop::Yield,
                word => Writer::new(&mut out.open, Protocol::Resp2).bulk(word),
            }
            executed += 1;
        }
        let authenticated = !self.has_password.load(Ordering::Relaxed);
        Turn { executed, stop, gated: Some(Hold { generation: id, logged: 0, batch: 0 }), authenticated }
    }

    fn close(&self, id: SessionId) {
        self.ended.lock().push(id);
    }

    fn passage(&self, hold: Hold) -> GateDecision {
        let usual =
            if self.is_gate_closed.load(Ordering::Relaxed) { GateDecision::Wait } else { GateDecision::Open };
        self.gate_overrides.lock().get(&hold.generation).copied().unwrap_or(usual)
    }

    fn write_log(&self) {
        self.gate_overrides.lock().append(&mut self.gate_overrides_after_log.lock());
    }

    fn look_ahead(&self, _: SessionId, inputs: &[&[u8]]) {
        self.batch_sizes.lock().push(inputs.len());
    }

    fn has_idle_work(&self) -> bool {
        true
    }

    fn do_idle_work(&self) -> bool {
        self.idle_steps.fetch_add(1, Ordering::Relaxed);
        true
    }

    fn untaken_bytes_max(&self) -> usize {
        UNTAKEN_BYTES_MAX
    }

    fn on_passage(&self, waker: &Waker) {
        self.waiting.lock().push(waker.clone());
    }

    fn suspect(&self, _: SocketAddr, _: &str) {}
}

struct Harness {
    thread: Thread<EchoService>,
    listener: TcpListener,
    events: Vec<Event>,
}

impl Harness {
    fn new() -> Self {
        Harness {
            thread: Thread::new(Arc::default()).unwrap(),
            listener: TcpListener::bind("127.0.0.1:0").unwrap(),
            events: Vec::with_capacity(EVENTS_MAX),
        }
    }

    fn client(&mut self) -> TcpStream {
        let client = TcpStream::connect(self.listener.local_addr().unwrap()).unwrap();
        client.set_read_timeout(Some(Duration::from_millis(1))).unwrap();
        let (stream, peer) = self.listener.accept().unwrap();
        stream.set_nonblocking(true).unwrap();
        self.thread.handle.send(ThreadMessage::Serve(Accepted::Tcp(stream, peer, None)));
        client
    }

    /// Runs turns until the client has read `bytes` bytes.
    fn receive(&mut self, client: &mut TcpStream, bytes: usize) -> String {
        let mut received = Vec::new();
        while received.len() < bytes {
            let mut buffer = vec![0; (bytes - received.len()).min(1 << 16)];
            match client.read(&mut buffer) {
                Ok(0) => break,
                Ok(count) => received.extend_from_slice(&buffer[..count]),
                Err(error) => {
                    assert_eq!(error.kind(), io::ErrorKind::WouldBlock);
                    self.turn();
                }
            }
        }
        String::from_utf8(received).unwrap()
    }

    /// Runs turns without external wakeups until `is_done` holds.
    fn run_without_wakeups_until(&mut self, is_done: impl Fn(&Thread<EchoService>) -> bool) {
        let deadline = Instant::now() + Duration::from_secs(30);
        while !is_done(&self.thread) {
            self.thread.deadline = Some(deadline);
            self.thread.sleep(&mut self.events);
            assert!(Instant::now() < deadline, "the thread does not get there by itself");
            self.thread.serve();
        }
    }

    /// One iteration of `Thread::run` that never sleeps, because the kernel may be slow to deliver data to
    /// the client.
    fn turn(&mut self) {
        self.thread.handle.waker.wake_by_ref();
        assert!(self.thread.process_messages());
        self.thread.sleep(&mut self.events);
        self.thread.serve();
        self.thread.close_expired(Instant::now());
    }
}

#[test]
fn replies_stay_in_order_across_split_and_blocked_requests() {
    let mut harness = Harness::new();
    let mut client = harness.client();
    let (first, second) = "one\r\nYIELD\r\ntwo\r\nBLOCK\r\nthree\r\nfour\r\n".split_at(17);
    client.write_all(first.as_bytes()).unwrap();
    assert_eq!(harness.receive(&mut client, 9), "$3\r\none\r\n");
    client.write_all(second.as_bytes()).unwrap();
    assert_eq!(harness.receive(&mut client, 9), "$3\r\ntwo\r\n");
    // A blocked client is still read from, but receives only outbox data.
    let outbox = harness.thread.service.outboxes.lock()[0].clone();
    outbox.push("said\r\n".into(), 100);
    assert_eq!(harness.receive(&mut client, 6), "said\r\n");
    outbox.resume("late\r\n".into(), None);
    assert_eq!(harness.receive(&mut client, 27), "late\r\n$5\r\nthree\r\n$4\r\nfour\r\n");
}

/// A client that disconnects with a large pipeline behind its BLPOP must not be handed an element, which
/// would be lost.
#[test]
fn blocked_client_disconnect_is_detected_despite_pending_input() {
    let mut harness = Harness::new();
    let mut client = harness.client();
    client.write_all(b"BLOCK\r\n").unwrap();
    client.write_all(&b"one\r\n".repeat(18_000)).unwrap();
    // Run until the read-ahead limit is reached.
    for _ in 0..100 {
        harness.turn();
    }
    drop(client);
    let until = Instant::now() + Duration::from_secs(10);
    while harness.thread.service.ended.lock().is_empty() {
        assert!(Instant::now() < until, "the disconnect was not detected");
        harness.turn();
    }
}

#[test]
fn half_closed_client_gets_its_replies_then_eof() {
    let mut harness = Harness::new();
    let mut client = harness.client();
    // Far more than a socket holds, in both directions.
    let word = "x".repeat(1000);
    let mut writer = client.try_clone().unwrap();
    let requests = format!("{word}\r\n").repeat(10_000);
    let writer_thread = std::thread::spawn(move || {
        writer.write_all(requests.as_bytes()).unwrap();
        writer.shutdown(std::net::Shutdown::Write).unwrap();
    });
    let answers = harness.receive(&mut client, 1 << 24);
    writer_thread.join().unwrap();
    assert!(answers == format!("$1000\r\n{word}\r\n").repeat(10_000));
    assert_eq!(*harness.thread.service.ended.lock(), [0]);
}

#[test]
fn half_closed_client_gets_a_deferred_reply_but_cannot_block() {
    let mut harness = Harness::new();
    let mut client = harness.client();
    harness.turn();
    let outbox = harness.thread.service.outboxes.lock()[0].clone();
    outbox.defer_reply();
    client.write_all(b"one\r\nBLOCK\r\ntwo\r\nBLOCK\r\n").unwrap();
    client.shutdown(std::net::Shutdown::Write).unwrap();
    assert_eq!(harness.receive(&mut client, 9), "$3\r\none\r\n");
    (0..10).for_each(|_| harness.turn());
    assert!(harness.thread.turn.is_empty(), "the EOF must not keep the thread busy");
    outbox.resume("late\r\n".into(), None);
    assert_eq!(harness.receive(&mut client, 100), "late\r\n$3\r\ntwo\r\n");
}

#[test]
fn acknowledgements_wait_for_the_gate_and_others_do_not_wait_for_them() {
    let mut harness = Harness::new();
    let (mut one, mut other) = (harness.client(), harness.client());
    harness.thread.service.is_gate_closed.store(true, Ordering::Relaxed);
    one.write_all(b"held\r\n").unwrap();
    while harness.thread.service.waiting.lock().is_empty() {
        harness.turn();
    }
    harness.thread.service.is_gate_closed.store(false, Ordering::Relaxed);
    other.write_all(b"free\r\n").unwrap();
    assert_eq!(harness.receive(&mut other, 10), "$4\r\nfree\r\n");
    assert!(one.read(&mut [0]).is_err(), "the waker has not been called yet");
    std::mem::take(&mut *harness.thread.service.waiting.lock()).into_iter().for_each(Waker::wake);
    assert_eq!(harness.receive(&mut one, 10), "$4\r\nheld\r\n");
}

/// redis-py sends a whole pipeline before it reads, so the server must keep reading or both sides deadlock.
#[test]
fn a_whole_pipeline_may_be_sent_before_a_reply_is_taken() {
    let mut harness = Harness::new();
    let mut client = harness.client();
    let word = "x".repeat(1000);
    let mut writer = client.try_clone().unwrap();
    let requests = format!("{word}\r\n").repeat(16_000);
    let writer_thread = std::thread::spawn(move || writer.write_all(requests.as_bytes()).unwrap());
    while !writer_thread.is_finished() {
        harness.turn();
    }
    writer_thread.join().unwrap();
    let outbox = harness.thread.service.outboxes.lock()[0].clone();
    assert!(outbox.len() > 1 << 20, "only {} bytes are reported as pending", outbox.len());
    let answers = harness.receive(&mut client, 16_000 * 1009);
    assert!(answers == format!("$1000\r\n{word}\r\n").repeat(16_000));
    harness.turn();
    assert_eq!(outbox.len(), 0);
}

#[test]
fn non_reading_client_gets_backpressure_and_can_be_killed() {
    let mut harness = Harness::new();
    let (non_reader, mut other) = (harness.client(), harness.client());
    non_reader.set_nonblocking(true).unwrap();
    let requests = format!("{}\r\n", "x".repeat(1000)).repeat(100);
    // Write until 3 attempts in a row would block.
    let (mut offset, mut refused) = (0, 0);
    while refused < 3 {
        match (&non_reader).write(&requests.as_bytes()[offset..]) {
            Ok(count) => (offset, refused) = ((offset + count) % requests.len(), 0),
            Err(_) => refused += 1,
        }
        other.write_all(b"one\r\n").unwrap();
        assert_eq!(harness.receive(&mut other, 9), "$3\r\none\r\n");
    }
    harness.thread.service.outboxes.lock()[0].close(Close::Now);
    while harness.thread.connections.len() > 1 {
        harness.turn();
    }
    assert_eq!(*harness.thread.service.ended.lock(), [0]);
}

#[test]
fn unauthenticated_client_is_closed_at_its_deadline() {
    let mut harness = Harness::new();
    harness.thread.service.has_password.store(true, Ordering::Relaxed);
    let mut client = harness.client();
    client.write_all(b"hello\r\n").unwrap();
    assert_eq!(harness.receive(&mut client, 11), "$5\r\nhello\r\n");
    assert!(harness.thread.deadline.is_some_and(|deadline| deadline > Instant::now()));
    let now = Some(Instant::now());
    harness.thread.connections.iter_mut().for_each(|(_, connection)| connection.deadline = now);
    harness.thread.deadline = now;
    harness.thread.close_expired(Instant::now());
    assert_eq!(harness.receive(&mut client, 1), "");
    assert_eq!((harness.thread.deadline, harness.thread.connections.len()), (None, 0));
}

/// A closed connection must be removed from the turn queue, or its stale entry could stop the thread from
/// serving other clients.
#[test]
fn queued_connection_is_closed_safely_after_a_protocol_error() {
    let mut harness = Harness::new();
    let mut client = harness.client();
    client.write_all(b"*x\r\n").unwrap();
    assert!(harness.receive(&mut client, 100).starts_with("-ERR Protocol error"));
    client.write_all(&[b'x'; 100_000]).unwrap();
    let now = Some(Instant::now());
    while harness.thread.turn.is_empty() {
        harness.thread.sleep(&mut harness.events);
    }
    harness.thread.connections.iter_mut().for_each(|(_, connection)| connection.deadline = now);
    harness.thread.deadline = now;
    harness.thread.close_expired(Instant::now());
    assert_eq!(*harness.thread.service.ended.lock(), [0]);
    let mut other = harness.client();
    other.write_all(b"one\r\n").unwrap();
    assert_eq!(harness.receive(&mut other, 9), "$3\r\none\r\n");
}

#[test]
fn backlog_is_sent_between_delays_that_expire_without_wakeups() {
    const BACKLOG_BYTES: usize = 2 << 20;
    let mut harness = Harness::new();
    let mut replica = harness.client();
    replica.set_read_timeout(None).unwrap();
    harness.turn();
    let (outbox, held) = (harness.thread.service.outboxes.lock()[0].clone(), Outbox::default());
    held.push(vec![b'x'; BACKLOG_BYTES].into(), usize::MAX);
    outbox.push_all(held, usize::MAX);
    let reader = std::thread::spawn(move || {
        let mut received = Vec::new();
        replica.read_to_end(&mut received).map(|_| received)
    });
    while harness.thread.delayed.is_empty() {
        assert!(outbox.has_pending(), "the whole backlog was sent without a delay");
        harness.turn();
    }
    harness.thread.delayed[0].0 += Duration::from_secs(3600);
    outbox.push("news".into(), usize::MAX);
    let waiting_bytes = outbox.len();
    harness.turn();
    assert_eq!(outbox.len(), waiting_bytes, "new data must not end the delay");
    harness.thread.delayed[0].0 = Instant::now();
    outbox.close(Close::AfterFlush);
    harness.run_without_wakeups_until(|thread| thread.connections.is_empty());
    assert_eq!(&reader.join().unwrap().unwrap()[BACKLOG_BYTES..], b"news");
}
