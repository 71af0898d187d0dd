//! Closed-loop load generator: 50 clients each send a pipeline and wait for all replies before the next. Runs
//! the redis-benchmark tests with far less CPU, so that the server is the bottleneck. Used by
//! `benches/throughput`.
//!
//! Usage: `closed_load PORT TEST PIPELINE REQUESTS`; prints requests per second.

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

/// `#` is a random number below [`KEYS`], `@` a value.
const TESTS: [(&str, &str); 11] = [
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
];

/// One request repeated to fill a pipeline, and the offsets of its random numbers.
struct Batch {
    bytes: Vec<u8>,
    numbers: Vec<usize>,
}

impl Batch {
    fn new(command: &str, pipeline: usize) -> Batch {
        let value = "x".repeat(VALUE_BYTES);
        let number = std::str::from_utf8(NUMBER).expect("digits");
        let args: Vec<String> =
            command.split(' ').map(|word| word.replace('#', number).replace('@', &value)).collect();
        let mut one = format!("*{}\r\n", args.len());
        for word in &args {
            one += &format!("${}\r\n{word}\r\n", word.len());
        }
        let bytes = one.repeat(pipeline).into_bytes();
        let numbers = memchr::memmem::find_iter(&bytes, NUMBER).collect();
        Batch { bytes, numbers }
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
    unanswered: usize,
    unparsed: Vec<u8>,
}

fn main() {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let [port, test, pipeline, requests] = args.as_slice() else { panic!("PORT TEST PIPELINE REQUESTS") };
    let number = |word: &String| word.parse::<usize>().expect("a number");
    let (pipeline, requests) = (number(pipeline), number(requests));
    let (_, command) = TESTS.iter().find(|(name, _)| name == test).expect("a known test name");
    let mut batch = Batch::new(command, pipeline);
    let mut random = fastrand::Rng::with_seed(7);

    let poll = epoll::create(epoll::CreateFlags::CLOEXEC).expect("epoll");
    let mut connections: Vec<Connection> = Vec::new();
    for index in 0..CONNECTIONS {
        let stream = TcpStream::connect(format!("127.0.0.1:{port}")).expect("the server listens");
        stream.set_nodelay(true).expect("nodelay");
        let data = epoll::EventData::new_u64(index as u64);
        epoll::add(&poll, &stream, data, epoll::EventFlags::IN).expect("a descriptor is watched");
        connections.push(Connection { stream, unanswered: 0, unparsed: Vec::new() });
    }
    let (mut buffer, mut events) = (vec![0; 1 << 18], Vec::with_capacity(CONNECTIONS));
    let begin = Instant::now();
    let (mut sent, mut answered) = (0, 0);
    let mut send = |connection: &mut Connection| {
        if sent < requests {
            batch.randomize(&mut random);
            connection.stream.write_all(&batch.bytes).expect("write to the server");
            connection.unanswered = pipeline;
            sent += pipeline;
        }
    };
    connections.iter_mut().for_each(&mut send);
    while connections.iter().any(|connection| connection.unanswered > 0) {
        events.clear();
        match epoll::wait(&poll, rustix::buffer::spare_capacity(&mut events), None) {
            Ok(_) | Err(Errno::INTR) => {}
            Err(error) => panic!("epoll: {error}"),
        }
        for event in &events {
            let connection = &mut connections[event.data.u64() as usize];
            let count = connection.stream.read(&mut buffer).expect("the server answers");
            assert!(count > 0, "the server hung up");
            connection.unparsed.extend_from_slice(&buffer[..count]);
            let mut used = 0;
            while let Some(length) = answers::reply_length(&connection.unparsed[used..]) {
                used += length;
                answered += 1;
                connection.unanswered -= 1;
            }
            connection.unparsed.drain(..used);
            if connection.unanswered == 0 {
                send(connection);
            }
        }
    }
    println!("{:.0}", f64::from(answered) / begin.elapsed().as_secs_f64());
}
