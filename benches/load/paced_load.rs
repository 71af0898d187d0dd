//! Open-loop load generator: sends GET and SET (half each, random keys) at a fixed rate and measures latency
//! from each request's scheduled time. `benches/snapshots/big_dataset.py` runs it during snapshots and full syncs.
//!
//! Usage: `paced_load PORT REQUESTS_PER_SECOND KEYS VALUE_BYTES TICK_US overwrite|churn`. All requests of a
//! tick are due at its start. With `churn`, a third of the writes delete a key and a third create one. Prints
//! a line on start, stops at EOF on stdin, then prints one JSON line with latencies in microseconds.
//! A further argument `histogram` adds a line of `[latency, count]` pairs, so that runs can be combined. It
//! also counts OOM errors as replies, and prints their number on a last line.

#![expect(clippy::expect_used, clippy::panic, reason = "a measurement that cannot set up may fail loudly")]

#[path = "answers.rs"]
mod answers;

use rustix::event::{PollFd, PollFlags, Timespec, epoll};
use rustix::io::Errno;
use std::collections::VecDeque;
use std::io::{ErrorKind, Read, Write};
use std::net::TcpStream;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

const CONNECTIONS: usize = 50;

struct Connection {
    stream: TcpStream,
    /// Scheduled times of the requests that await a reply.
    due: VecDeque<Instant>,
    unparsed: Vec<u8>,
}

fn request(random: &mut fastrand::Rng, keys: u64, value: &[u8], churns: bool) -> Vec<u8> {
    let (command, number) = match random.u8(..6) {
        0..3 => ("GET", random.u64(..keys)),
        3 if churns => ("DEL", random.u64(..keys)),
        4 if churns => ("SET", random.u64(keys..keys * 1000)),
        _ => ("SET", random.u64(..keys)),
    };
    let key = format!("key:{number}");
    if command != "SET" {
        return format!("*2\r\n$3\r\n{command}\r\n${}\r\n{key}\r\n", key.len()).into_bytes();
    }
    let mut bytes =
        format!("*3\r\n$3\r\nSET\r\n${}\r\n{key}\r\n${}\r\n", key.len(), value.len()).into_bytes();
    bytes.extend_from_slice(value);
    bytes.extend_from_slice(b"\r\n");
    bytes
}

fn main() {
    let mut args = std::env::args().skip(1);
    let mut number =
        || args.next().and_then(|word| word.parse::<u64>().ok()).expect("PORT RATE KEYS VALUE_BYTES TICK_US");
    let (port, rate, keys, value_bytes, tick_us) = (number(), number(), number(), number(), number());
    let churns = args.next().is_some_and(|word| word == "churn");
    let has_histogram = args.next().is_some_and(|word| word == "histogram");
    let mut refused = 0;
    // Use a new seed, because the previous run already deleted or created its keys.
    let mut random = fastrand::Rng::new();
    let value: Vec<u8> = (0..value_bytes).map(|_| random.u8(..)).collect();
    let ended = Arc::new(AtomicBool::new(false));
    let stop_flag = Arc::clone(&ended);
    std::thread::spawn(move || {
        let _ = std::io::stdin().read_to_end(&mut Vec::new());
        stop_flag.store(true, Ordering::Relaxed);
    });

    let poll = epoll::create(epoll::CreateFlags::CLOEXEC).expect("epoll");
    let mut connections: Vec<Connection> = Vec::new();
    for index in 0..CONNECTIONS {
        let stream = TcpStream::connect(("127.0.0.1", port as u16)).expect("the server listens");
        stream.set_nodelay(true).expect("nodelay");
        // Wait for the accept here so that it does not count as request latency.
        (&stream).write_all(b"PING\r\n").expect("write to the server");
        (&stream).read_exact(&mut [0; b"+PONG\r\n".len()]).expect("the server answers");
        let data = epoll::EventData::new_u64(index as u64);
        epoll::add(&poll, &stream, data, epoll::EventFlags::IN).expect("a descriptor is watched");
        connections.push(Connection { stream, due: VecDeque::new(), unparsed: Vec::new() });
    }
    println!("begins");
    let (begin, mut sent, mut latencies) = (Instant::now(), 0u64, Vec::<u32>::new());
    let (mut buffer, mut events) = (vec![0; 65536], Vec::with_capacity(CONNECTIONS));
    let due_at = |index: u64| begin + Duration::from_micros(index * 1_000_000 / rate / tick_us * tick_us);
    while !ended.load(Ordering::Relaxed) || connections.iter().any(|connection| !connection.due.is_empty()) {
        while !ended.load(Ordering::Relaxed) && due_at(sent) <= Instant::now() {
            let connection = &mut connections[sent as usize % CONNECTIONS];
            connection.due.push_back(due_at(sent));
            let request = request(&mut random, keys, &value, churns);
            connection.stream.write_all(&request).expect("write to the server");
            sent += 1;
        }
        events.clear();
        let timeout = Timespec::try_from(due_at(sent).saturating_duration_since(Instant::now())).ok();
        // epoll rounds its timeout up to 1 ms, which would delay every request.
        let _ = rustix::event::poll(&mut [PollFd::new(&poll, PollFlags::IN)], timeout.as_ref());
        match epoll::wait(&poll, rustix::buffer::spare_capacity(&mut events), Some(&Timespec::default())) {
            Ok(_) | Err(Errno::INTR) => {}
            Err(error) => panic!("epoll: {error}"),
        }
        for event in &events {
            let connection = &mut connections[event.data.u64() as usize];
            match connection.stream.read(&mut buffer) {
                Ok(0) => panic!("the server hung up"),
                Ok(count) => connection.unparsed.extend_from_slice(&buffer[..count]),
                Err(error) if error.kind() == ErrorKind::Interrupted => continue,
                Err(error) => panic!("{error}"),
            }
            let (now, mut used) = (Instant::now(), 0);
            let mut reply_length = |bytes: &[u8]| match memchr::memchr(b'\n', bytes)? {
                end if has_histogram && bytes.starts_with(b"-OOM") => {
                    refused += 1;
                    Some(end + 1)
                }
                _ => answers::reply_length(bytes),
            };
            while let Some(length) = reply_length(&connection.unparsed[used..]) {
                used += length;
                let due = connection.due.pop_front().expect("one answer for each request");
                latencies.push(u32::try_from((now - due).as_micros()).unwrap_or(u32::MAX));
            }
            connection.unparsed.drain(..used);
        }
    }
    latencies.sort_unstable();
    assert!(!latencies.is_empty(), "no request was sent");
    let percentile = |of: f64| latencies[((latencies.len() - 1) as f64 * of) as usize];
    println!(
        "{{\"requests\": {}, \"seconds\": {:.1}, \"p50\": {}, \"p99\": {}, \"p999\": {}, \"max\": {}}}",
        latencies.len(),
        begin.elapsed().as_secs_f64(),
        percentile(0.5),
        percentile(0.99),
        percentile(0.999),
        percentile(1.0)
    );
    if has_histogram {
        let pairs = latencies.chunk_by(u32::eq).map(|equal| [equal[0] as usize, equal.len()]);
        println!("{:?}\n{refused}", pairs.collect::<Vec<_>>());
    }
}
