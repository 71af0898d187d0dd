//! Fuzzes the parsers for a server's state file, its role file, the installation file, the reply to
//! `REPLCONF vedette-group`, and the options of `VEDETTE`.

use super::{Target, Verdict};
use crate::support::bench::Bench;
use vedette::base::model::Address;
use vedette::base::model::installation::InstallationName;
use vedette::base::stdx::Rng;
use vedette::server::persistence::integrity::ShutdownPosition;
use vedette::server::replication::handshake::{Handshake, HandshakeOptions, Outcome};
use vedette::server::supervision::state::{AssignedRole, Record, ReleasedRole};
use vedette::server::{Action, Input};

fn state_file(input: &[u8], _: &mut Rng) -> Verdict {
    let Some(record) = Record::decode(&String::from_utf8_lossy(input)) else { return Ok(()) };
    match Record::decode(&record.encode()) {
        Some(again) if again.epoch != record.epoch => {
            Err("the epoch changed when it was written again".into())
        }
        _ => Ok(()),
    }
}

fn role_file(input: &[u8], _: &mut Rng) -> Verdict {
    let Ok(role) = ReleasedRole::decode(&String::from_utf8_lossy(input)) else { return Ok(()) };
    match ReleasedRole::decode(&role.encode()) {
        Ok(again) if again == role => Ok(()),
        _ => Err("the role changed when it was written again".into()),
    }
}

fn installation_file(input: &[u8], _: &mut Rng) -> Verdict {
    let Ok(name) = InstallationName::decode(&String::from_utf8_lossy(input)) else { return Ok(()) };
    match InstallationName::decode(&name.encode()) {
        Ok(again) if again == name => Ok(()),
        _ => Err("the name changed when it was written again".into()),
    }
}

fn position_file(input: &[u8], _: &mut Rng) -> Verdict {
    let Some(position) = ShutdownPosition::decode(&String::from_utf8_lossy(input)) else { return Ok(()) };
    match ShutdownPosition::decode(&position.encode()) {
        Some(again) if again == position => Ok(()),
        _ => Err("the position changed when it was written again".into()),
    }
}

fn saved_file(input: &[u8], _: &mut Rng) -> Verdict {
    let text = String::from_utf8_lossy(input);
    let position = ShutdownPosition::decode(include_str!("../../released/level-8/vedette.position")).unwrap();
    match position.with_saved_by(&text).encode_saved_by() {
        Some(again) if again != text => Err("the proof changed when it was written again".into()),
        _ => Ok(()),
    }
}

fn group_reply(input: &[u8], _: &mut Rng) -> Verdict {
    let mut bench = Bench::new();
    let (node, group, peers) = ("n".to_owned(), "g".to_owned(), vec![Address::new("127.0.0.1", 9)]);
    let record = Record {
        node,
        group,
        epoch: 1,
        assigned_role: AssignedRole::Replica,
        peers,
        known: Vec::new(),
        servers: Vec::new(),
        history: None,
        durability: Default::default(),
    };
    bench.server.restore(bench.now, Some(record));
    bench.server.take_up_role(bench.now, None);
    let generation = bench.tick().into_iter().find_map(|action| match action {
        Action::Follow { generation } => Some(generation),
        _ => None,
    });
    let terms = generation.and_then(|generation| bench.server.link_terms(generation)).ok_or("no link")?;
    let options =
        HandshakeOptions { membership: bench.server.link_membership(), ..HandshakeOptions::default() };
    let mut handshake = Handshake::new(terms, options);
    let mut outcome = handshake.start();
    while let Outcome::Send(words) = &outcome {
        let asks_group = words.get(1).is_some_and(|word| word == b"vedette-group");
        outcome = handshake.answer(if asks_group { input } else { b"+OK" });
    }
    match outcome {
        Outcome::Listed if input.starts_with(b"-WRONGGROUP") => Err("a refusal was ignored".into()),
        _ => Ok(()),
    }
}

/// The master's replies from PSYNC on, one per line, in a full sync on two connections.
fn channel_reply(input: &[u8], _: &mut Rng) -> Verdict {
    let mut bench = Bench::new();
    bench.ask(&[b"CONFIG", b"SET", b"dual-channel-replication-enabled", b"yes"]);
    bench.ask(&[b"REPLICAOF", b"127.0.0.1", b"9"]);
    let terms = bench.server.link_terms(1).ok_or("no link")?;
    let snapshot_channel = Some(bench.server.link_sync_options());
    let mut handshake =
        Handshake::new(terms, HandshakeOptions { snapshot_channel, ..HandshakeOptions::default() });
    let mut outcome = handshake.start();
    while matches!(&outcome, Outcome::Send(words) if words[0] != b"PSYNC") {
        outcome = handshake.answer(b"+OK");
    }
    for (index, line) in input.split(|&byte| byte == b'\n').enumerate() {
        match handshake.answer(line) {
            Outcome::Send(_) => {}
            Outcome::Continue { .. } if index > 0 => return Err("the snapshot was skipped".into()),
            _ => break,
        }
    }
    Ok(())
}

/// Each line is a command on a connection of its own.
fn durability_orders(input: &[u8], _: &mut Rng) -> Verdict {
    let mut bench = Bench::new();
    for line in input.split(|&byte| byte == b'\n') {
        bench.reconnect();
        bench.ask(&line.split(|&byte| byte == b' ').collect::<Vec<_>>());
        for action in bench.tick() {
            if let Action::Keep { ticket, .. } | Action::KeepWithGroupId { ticket, .. } = action {
                bench.server.handle(bench.now, Input::Kept { ticket, result: Ok(()) }, &mut Vec::new());
            }
        }
    }
    bench.reconnect();
    let reply = bench.ask(&[b"PING"]);
    if reply == b"+PONG\r\n" { Ok(()) } else { Err(format!("PING got {}", reply.escape_ascii())) }
}

#[test]
fn orders_with_durability() {
    Target { name: "durability_orders", mutations: 200, memory_max: 32 << 20, judge: durability_orders }
        .run();
}

#[test]
fn state_files() {
    Target { name: "state_files", mutations: 500, memory_max: 4 << 20, judge: state_file }.run();
}

#[test]
fn role_files() {
    Target { name: "role_files", mutations: 500, memory_max: 4 << 20, judge: role_file }.run();
}

#[test]
fn installation_files() {
    Target { name: "installation_files", mutations: 500, memory_max: 4 << 20, judge: installation_file }
        .run();
}

#[test]
fn group_replies() {
    Target { name: "group_replies", mutations: 60, memory_max: 32 << 20, judge: group_reply }.run();
}

#[test]
fn saved_files() {
    Target { name: "saved_files", mutations: 500, memory_max: 4 << 20, judge: saved_file }.run();
}

#[test]
fn position_files() {
    Target { name: "position_files", mutations: 500, memory_max: 4 << 20, judge: position_file }.run();
}

#[test]
fn channel_replies() {
    Target { name: "channel_replies", mutations: 60, memory_max: 32 << 20, judge: channel_reply }.run();
}
