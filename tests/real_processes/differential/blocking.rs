//! Compares blocked clients under `redis-compatibility latest` with Redis 8.8: which clients each step wakes, their
//! replies, and the keyspace events. Every command that the command table flags as blocking must have a form here.
//!
//! The scenarios avoid these behaviours of Redis:
//!
//! - After `XGROUP SETID`, a blocked consumer gets the older entries only with the next `XADD`. Here it gets them at once.
//! - A stream reader that is woken in vain moves to the end of the queues of its other keys. Here it keeps its place.
//! - `XREAD` reports each `keymiss` twice.

use super::compare::{self, Mode};
use super::served::start_latest;
use super::stock::Stock;
use crate::support::{DEADLINE, Process};
use std::collections::BTreeSet;
use std::time::Instant;
use vedette::base::resp::reply::parse;
use vedette::base::resp::{Protocol, Reply};

/// The commands that wait for one type.
struct Family {
    /// Adds an element to `KEY`. `#` stands for a number that increases.
    add: &'static str,
    forms: &'static [&'static str],
}

const FAMILIES: &[Family] = &[
    Family {
        add: "RPUSH KEY m#",
        forms: &[
            "BLPOP a b 0",
            "BRPOP b a 0",
            "BLMOVE a b LEFT RIGHT 0",
            "BLMPOP 0 2 a b RIGHT COUNT 2",
            "BRPOPLPUSH a c 0",
        ],
    },
    Family {
        add: "ZADD KEY #.1 m#",
        forms: &["BZPOPMIN a b 0", "BZPOPMAX b a 0", "BZMPOP 0 2 a b MAX COUNT 2"],
    },
    Family {
        add: "XADD KEY # f v",
        forms: &[
            "XREAD BLOCK 0 STREAMS a b $ $",
            "XREAD BLOCK 0 STREAMS a b + +",
            "XREAD COUNT 1 BLOCK 0 STREAMS a b 2 2",
            "XREADGROUP GROUP g one BLOCK 0 STREAMS a b > >",
            "XREADGROUP GROUP g two COUNT 1 BLOCK 0 NOACK STREAMS a b > >",
            "XREADGROUP GROUP g three BLOCK 0 CLAIM 3600000 STREAMS a b > >",
        ],
    },
];

/// Commands that wait for replicas, of which there are none.
const FORMS_WITHOUT_KEYS: &[&str] = &["WAIT 1 0", "WAITAOF 0 1 0"];

/// What another client does while three are blocked. `+a` adds an element to `a`, `SCRIPT b a` adds to these keys in one
/// script, and `@0` is the ID of the first blocked client.
const SCENARIOS: &[&str] = &[
    // single writes
    "+a",
    "+b; +a; +a; +a",
    "+t; RENAME t a",
    "+t; COPY t b REPLACE",
    "RPUSH t 2 1; SORT t STORE a",
    "ZADD t 1 m; ZUNIONSTORE b 1 t",
    // transactions and scripts
    "MULTI; +b; +a; EXEC",
    "MULTI; +a; +a; +a; +b; EXEC",
    "SCRIPT b a a",
    "MULTI; +a; DEL a; EXEC; +b",
    "MULTI; +a; DEL b; EXEC",
    "MULTI; +a; XTRIM a MAXLEN 0; EXEC; +b",
    // deletions
    "DEL a; +b",
    "PEXPIREAT b 1; +a",
    "FLUSHDB; +a",
    "XGROUP DESTROY a g; +b",
    "XGROUP DELCONSUMER a g one; +a",
    "XGROUP DELCONSUMER a g one; XGROUP CREATECONSUMER a g new; XGROUP CREATE a other $",
    // type changes
    "SET a x; +b",
    "SET b x; +a",
    "SET c x; +a",
    "MULTI; +a; SET a x; EXEC; DEL a; +a",
    "RPUSH a x; ZADD b 1 m",
    // other databases
    "SELECT 1; +a; SWAPDB 0 1",
    "SELECT 1; +a; MOVE a 0",
    "SWAPDB 1 2; +a",
    // CLIENT UNBLOCK
    "CLIENT UNBLOCK @0; +a",
    "CLIENT UNBLOCK @1 ERROR; +a; +a",
    // a released entry
    "+a; XNACK a g FAIL IDS 1 1-0",
];

fn words(line: &str) -> Vec<Vec<u8>> {
    line.split(' ').map(Vec::from).collect()
}

fn parsed(reply: &[u8]) -> Reply {
    parse(reply, 1 << 26).expect("a reply").expect("a whole one").0
}

/// A reply, with what it answers.
struct Observation {
    subject: String,
    reply: Vec<u8>,
}

/// The connections to one server.
struct Clients {
    writer: Stock,
    /// Never in a transaction.
    observer: Stock,
    subscriber: Stock,
    /// With their client IDs.
    waiters: Vec<(Stock, i64)>,
    seen: Vec<Observation>,
}

impl Clients {
    fn connect(server: &Process) -> Self {
        let [writer, mut observer, mut subscriber] = [(); 3].map(|()| Stock::connect(server.port));
        assert_eq!(observer.ask(&words("CONFIG SET notify-keyspace-events EAn")), b"+OK\r\n");
        subscriber.ask(&words("PSUBSCRIBE *"));
        let waiter = |protocol| {
            let mut waiter = Stock::connect(server.port);
            waiter.reset(protocol);
            let id = parsed(&waiter.ask(&words("CLIENT ID"))).as_integer().unwrap();
            (waiter, id)
        };
        let waiters = [Protocol::Resp2, Protocol::Resp2, Protocol::Resp3].map(waiter).into();
        Clients { writer, observer, subscriber, waiters, seen: Vec::new() }
    }

    fn blocked_count(&mut self) -> usize {
        let info = parsed(&self.observer.ask(&words("INFO clients")));
        info.as_str()
            .unwrap()
            .lines()
            .find_map(|line| line.strip_prefix("blocked_clients:")?.parse().ok())
            .unwrap()
    }

    fn note(&mut self, subject: impl Into<String>, reply: Vec<u8>) {
        self.seen.push(Observation { subject: subject.into(), reply });
    }

    /// Blocks the waiters one after the other, so that they have the same order on both servers.
    fn block(&mut self, forms: &[&str]) {
        for (index, form) in forms.iter().enumerate() {
            self.waiters[index].0.send(format!("{form}\r\n").as_bytes());
            // Each check is a round trip, so it needs no pause.
            let deadline = Instant::now() + DEADLINE;
            while self.blocked_count() != index + 1 {
                assert!(Instant::now() < deadline, "{form} does not block");
            }
        }
    }

    /// Ends the waits that remain, and notes every waiter's reply.
    fn unblock(&mut self, forms: &[&str], how: &str) {
        for (index, form) in forms.iter().enumerate() {
            let was_blocked =
                self.observer.ask(&words(&format!("CLIENT UNBLOCK {} {how}", self.waiters[index].1)));
            self.note(format!("whether client {index} was still blocked"), was_blocked);
            let reply = self.waiters[index].0.receive();
            self.note(format!("the reply to client {index}, {form}"), reply);
        }
    }

    fn note_events(&mut self) {
        self.observer.ask(&words("PUBLISH last last"));
        loop {
            let event = self.subscriber.receive();
            let is_last = event.ends_with(b"\r\nlast\r\n");
            self.note("an event", event);
            if is_last {
                return;
            }
        }
    }

    fn play(&mut self, family: &Family, forms: &[&str], scenario: &str) {
        self.writer.ask(&words("SELECT 0"));
        self.writer.ask(&words("FLUSHALL"));
        if forms.iter().any(|form| form.contains("GROUP")) {
            for key in ["a", "b"] {
                self.writer.ask(&words(&format!("XGROUP CREATE {key} g 0 MKSTREAM")));
            }
        }
        self.block(forms);
        let mut number = 0;
        let mut add = |key: &str| {
            number += 1;
            family.add.replace("KEY", key).replace('#', &number.to_string())
        };
        for step in scenario.split("; ") {
            let argv = if let Some(key) = step.strip_prefix('+') {
                words(&add(key))
            } else if let Some(keys) = step.strip_prefix("SCRIPT ") {
                let calls =
                    keys.split(' ').map(|key| format!("redis.call('{}')", add(key).replace(' ', "','")));
                vec![b"EVAL".to_vec(), calls.collect::<Vec<_>>().join(" ").into(), b"0".to_vec()]
            } else {
                let [first, second] = [0, 1].map(|index| self.waiters[index].1.to_string());
                words(&step.replace("@0", &first).replace("@1", &second))
            };
            let reply = self.writer.ask(&argv);
            self.note(step, reply);
            // Both servers serve blocked clients before they run the next request.
            let count = self.blocked_count();
            self.note(format!("blocked_clients after {step}"), format!(":{count}\r\n").into());
        }
        self.unblock(forms, "TIMEOUT");
        self.note_events();
    }
}

/// Takes the observations of both servers, and describes the first that differs.
fn first_difference([ours, theirs]: &mut [Clients; 2]) -> Option<String> {
    let mut pairs = std::mem::take(&mut ours.seen).into_iter().zip(std::mem::take(&mut theirs.seen));
    pairs.find_map(|(ours, theirs)| {
        let mode = if ours.subject.contains("CLAIM") { Mode::Clocks } else { Mode::Exact };
        compare::compare(mode, &ours.reply, &theirs.reply).err()?;
        let (subject, ours, theirs) = (ours.subject, ours.reply.escape_ascii(), theirs.reply.escape_ascii());
        Some(format!("{subject}\n  ours:  {ours}\n  redis: {theirs}"))
    })
}

#[test]
fn blocked_clients_are_served_as_by_redis_8() {
    let Some(servers) = start_latest() else { return };
    let mut sides = servers.each_ref().map(Clients::connect);
    let mut differences = Vec::new();
    for family in FAMILIES {
        for (index, form) in family.forms.iter().enumerate() {
            // Each form competes with itself and with another one.
            let forms = [*form, family.forms[(index + 1) % family.forms.len()], *form];
            for scenario in SCENARIOS {
                sides.iter_mut().for_each(|side| side.play(family, &forms, scenario));
                differences.extend(
                    first_difference(&mut sides).map(|it| format!("{forms:?}, then {scenario}: {it}")),
                );
            }
        }
    }
    for how in ["TIMEOUT", "ERROR"] {
        for side in &mut sides {
            side.block(FORMS_WITHOUT_KEYS);
            side.unblock(FORMS_WITHOUT_KEYS, how);
        }
        differences.extend(first_difference(&mut sides));
    }
    assert!(differences.is_empty(), "{} cases differ\n{}", differences.len(), differences.join("\n"));
}

#[test]
fn every_blocking_command_has_a_form() {
    let server = Process::vedette(&["--redis-compatibility", "latest"]);
    let table = server.connect().line("COMMAND");
    let rows = table.as_array().unwrap().iter().map(|row| row.as_array().unwrap());
    let blocking =
        rows.filter(|row| row[2].as_array().unwrap().iter().any(|flag| flag.as_str() == Some("blocking")));
    let blocking: BTreeSet<String> = blocking.map(|row| row[0].as_str().unwrap().to_uppercase()).collect();
    let forms = FAMILIES.iter().flat_map(|family| family.forms).chain(FORMS_WITHOUT_KEYS);
    assert_eq!(
        forms.map(|form| form.split(' ').next().unwrap().to_owned()).collect::<BTreeSet<_>>(),
        blocking
    );
}
