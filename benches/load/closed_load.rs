//! Closed-loop load generator: 50 clients each send a pipeline and wait for all replies before the next. Runs
//! the redis-benchmark tests with far less CPU, so that the server is the bottleneck. Used by
//! `benches/server/throughput.py` and `benches/failover/durability.py`.
//!
//! Usage: `closed_load PORT TEST PIPELINE REQUESTS`; prints requests per second. A test that consists of
//! several commands counts them as one request.

#![expect(clippy::expect_used, clippy::panic, reason = "a measurement that cannot set up may fail loudly")]

#[path = "answers.rs"]
mod answers;

use rustix::event::epoll;
use rustix::io::Errno;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Instant;

const CONNECTIONS: usize = 50;
const KEYS: u64 = 100_000;
const VALUE_BYTES: usize = 64;
/// Placeholder for a random number, as in redis-benchmark.
const NUMBER: &[u8] = b"000000000000";

/// The test in which one more connection sends a [`BACKGROUND_WRITE`] for every [`READS_PER_WRITE`] replies.
const GET_WITH_WRITES: &str = "GET_WITH_WRITES";
const BACKGROUND_WRITE: &str = "SET other:# @";
const READS_PER_WRITE: usize = 10;

/// `#` is a random number below [`KEYS`], `@` a value. Commands joined by ` & ` are sent together, and a
/// command after ` ; ` is sent once the previous one is answered.
const TESTS: [(&str, &str); 16] = [
    ("SET", "SET key:# @"),
    ("GET", "GET key:#"),
    ("INCR", "INCR counter:#"),
    ("LPUSH", "LPUSH mylist @"),
    ("LPOP", "LPOP mylist"),
    ("HSET", "HSET myhash element:# @"),
    ("SADD", "SADD myset element:#"),
    ("ZADD", "ZADD myzset # element:#"),
    ("SPOP", "SPOP myset"),
    ("MSET", "MSET key:# @ key:# @ key:# @ key:# @ key:# @ key:# @ key:# @ key:# @ key:# @ key:# @"),
    ("LRANGE_100", "LRANGE mylist 0 99"),
    ("SET_AND_WAIT", "SET key:# @ & WAIT 1 0"),
    ("SET_THEN_WAIT", "SET key:# @ ; WAIT 1 0"),
    (GET_WITH_WRITES, "GET key:#"),
    ("1_GET_AND_INCR", "GET page & INCR counter:#"),
    (
        "10_GET_AND_INCR",
        "GET page & GET page & GET page & GET page & GET page & \
         GET page & GET page & GET page & GET page & GET page & INCR counter:#",
    ),
];

/// One request repeated to fill a pipeline, and the offsets of its random numbers.
struct Batch {
    bytes: Vec<u8>,
    numbers: Vec<usize>,
    replies: usize,
}

impl Batch {
    fn new(commands: &str, pipeline: usize) -> Batch {
        let value = "x".repeat(VALUE_BYTES);
        let number = std::str::from_utf8(NUMBER).expect("digits");
        let mut one = String::new();
        for command in commands.split(" & ") {
            let args: Vec<String> =
                command.split(' ').map(|word| word.replace('#', number).replace('@', &value)).collect();
            one += &format!("*{}\r\n", args.len());
            for word in &args {
                one += &format!("${}\r\n{word}\r\n", word.len());
            }
        }
        let bytes = one.repeat(pipeline).into_bytes();
        let numbers = memchr::memmem::find_iter(&bytes, NUMBER).collect();
        Batch { bytes, numbers, replies: commands.split(" & ").count() * pipeline }
    }

    fn randomize(&mut self, random: &mut fastrand::Rng) {
        for &at in &self.numbers {
            let mut number = random.u64(..KEYS);
            for digit in self.bytes[at..at + NUMBER.len()].iter_mut().rev().take(5) {
                *digit = b'0' + (number % 10) as u8;
                number /= 10;
            }
        }
    }
}

struct Connection {
    stream: TcpStream,
    /// Index of the batch that this connection sends next.
    next_step: usize,
    unanswered: usize,
    unparsed: Vec<u8>,
}

impl Connection {
    fn send(&mut self, batch: &mut Batch, random: &mut fastrand::Rng) {
        batch.randomize(random);
        self.stream.write_all(&batch.bytes).expect("write to the server");
        self.unanswered += batch.replies;
    }

    /// Reads once, and returns the number of complete replies.
    fn receive(&mut self, buffer: &mut [u8]) -> usize {
        let count = self.stream.read(buffer).expect("the server answers");
        assert!(count > 0, "the server hung up");
        self.unparsed.extend_from_slice(&buffer[..count]);
        let (mut used, mut replies) = (0, 0);
        while let Some(length) = answers::reply_length(&self.unparsed[used..]) {
            used += length;
            replies += 1;
        }
        self.unparsed.drain(..used);
        self.unanswered -= replies;
        replies
    }
}

fn main() {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let [port, test, pipeline, requests] = args.as_slice() else { panic!("PORT TEST PIPELINE REQUESTS") };
    let number = |word: &String| word.parse::<usize>().expect("a number");
    let (pipeline, requests) = (number(pipeline), number(requests));
    let (_, commands) = TESTS.iter().find(|(name, _)| name == test).expect("a known test name");
    let mut steps: Vec<Batch> = commands.split(" ; ").map(|step| Batch::new(step, pipeline)).collect();
    let mut background = (test == GET_WITH_WRITES).then(|| Batch::new(BACKGROUND_WRITE, 1));
    let mut random = fastrand::Rng::with_seed(7);

    let poll = epoll::create(epoll::CreateFlags::CLOEXEC).expect("epoll");
    let mut connections: Vec<Connection> = Vec::new();
    for index in 0..CONNECTIONS + usize::from(background.is_some()) {
        let stream = TcpStream::connect(format!("127.0.0.1:{port}")).expect("the server listens");
        stream.set_nodelay(true).expect("nodelay");
        let data = epoll::EventData::new_u64(index as u64);
        epoll::add(&poll, &stream, data, epoll::EventFlags::IN).expect("a descriptor is watched");
        connections.push(Connection { stream, next_step: 0, unanswered: 0, unparsed: Vec::new() });
    }
    let (mut buffer, mut events) = (vec![0; 1 << 18], Vec::with_capacity(connections.len()));
    let begin = Instant::now();
    let (mut sent, mut replies, mut background_writes) = (0, 0, 0);
    let mut send_next = |connection: &mut Connection, random: &mut fastrand::Rng| {
        if connection.next_step == 0 {
            if sent >= requests {
                return;
            }
            sent += pipeline;
        }
        connection.send(&mut steps[connection.next_step], random);
        connection.next_step = (connection.next_step + 1) % steps.len();
    };
    for connection in &mut connections[..CONNECTIONS] {
        send_next(connection, &mut random);
    }
    while connections.iter().any(|connection| connection.unanswered > 0) {
        events.clear();
        match epoll::wait(&poll, rustix::buffer::spare_capacity(&mut events), None) {
            Ok(_) | Err(Errno::INTR) => {}
            Err(error) => panic!("epoll: {error}"),
        }
        for event in &events {
            let index = event.data.u64() as usize;
            let received = connections[index].receive(&mut buffer);
            if index < CONNECTIONS {
                replies += received;
                if connections[index].unanswered == 0 {
                    send_next(&mut connections[index], &mut random);
                }
            }
        }
        // The writer does not wait for replies. If it did, a server with slower writes would get fewer of them.
        if let Some(write) = &mut background {
            while background_writes < replies / READS_PER_WRITE {
                connections[CONNECTIONS].send(write, &mut random);
                background_writes += 1;
            }
        }
    }
    println!("{:.0}", sent as f64 / begin.elapsed().as_secs_f64());
}
