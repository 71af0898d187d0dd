//! What sentinels send to each other, and the bootstrap file.

use super::{fixture, fixture_text};
use vedette::base::model::Address;
use vedette::sentinel::consensus::codec;
use vedette::sentinel::fleet::bootstrap::{BootstrapPeer, BootstrapState, Stage, Statement};
use vedette::sentinel::fleet::peer::codec as peer_codec;
use vedette::sentinel::fleet::peer::{PeerMessage, View};

fn unhex(text: &str) -> Vec<u8> {
    hex::decode(text).unwrap()
}

/// The messages in `peer-messages.hex`, in order.
fn messages() -> Vec<PeerMessage> {
    let (group, instance) = ("orders".to_owned(), Address::new("db.example", 6379));
    let argv = vec![b"SENTINEL".to_vec(), vec![0, 255], Vec::new()];
    let view = View {
        group: group.clone(),
        instance: instance.clone(),
        silent_ms: 1,
        sdown: true,
        absent_ms: Some(2),
        restarted: false,
        streamed_ms: Some(3),
        link_up: Some(true),
    };
    let sparse = View {
        sdown: false,
        absent_ms: None,
        restarted: true,
        streamed_ms: None,
        link_up: None,
        ..view.clone()
    };
    vec![
        PeerMessage::Raft(vec![1, 2, 3]),
        PeerMessage::Heartbeat { term: 1, sequence: 2, confirmed_ms_ago: 3, commit: 4, echo_us: 5 },
        PeerMessage::HeartbeatAck { term: 1, sequence: 2, stamp_us: 3, views: vec![view, sparse] },
        PeerMessage::Forward { id: 1, argv: argv.clone() },
        PeerMessage::Forwarded { id: 1, error: None },
        PeerMessage::Forwarded { id: 2, error: Some("ERR refused".to_owned()) },
        PeerMessage::State { applied: 1, digest: 2 },
        PeerMessage::RelayLease { group: group.clone(), run_id: "a".repeat(40), generation: 1, argv },
        PeerMessage::Relayed { group, instance, generation: 1, stamp: 2, has_lease: true, version: 3 },
    ]
}

/// The statements in `statements.jsonl`, in order.
fn statements() -> Vec<Statement> {
    let initial_voter =
        |id: &str, port| BootstrapPeer { run_id: id.repeat(40), address: Address::new("10.0.1.1", port) };
    let set = vec![initial_voter("a", 26379), initial_voter("b", 26380)];
    let stages = [
        (Stage::Gathering, None),
        (Stage::Agreed { set: set.clone() }, None),
        (Stage::Promised { set: set.clone() }, None),
        (Stage::Founded { set }, Some(3)),
        (Stage::Stands, Some(4)),
    ];
    let statement = |(stage, next_id)| Statement {
        version: 1,
        who: initial_voter("a", 26379),
        expect: 2,
        groups: vec!["orders".to_owned()],
        stage,
        next_id,
    };
    stages.map(statement).into()
}

#[test]
fn peer_messages_keep_their_bytes() {
    let frames: Vec<Vec<u8>> = fixture_text("peer-messages.hex").lines().map(unhex).collect();
    assert_eq!(frames.len(), messages().len());
    for (frame, message) in frames.iter().zip(messages()) {
        assert_eq!(&peer_codec::encode(&message), frame, "{message:?}");
        assert_eq!(peer_codec::decode(frame), Ok(message));
    }
}

/// The encoder is private; `consensus::codec` has a unit test for it that uses the same fixture.
#[test]
fn raft_messages_keep_their_meaning() {
    let text = fixture_text("raft-messages.txt");
    assert_eq!(text.lines().count(), 10);
    for (bytes, meaning) in text.lines().map(|line| line.split_once(' ').unwrap()) {
        assert_eq!(codec::describe(&unhex(bytes)), meaning);
    }
}

#[test]
fn bootstrap_statements_keep_their_bytes() {
    let text = fixture_text("statements.jsonl");
    assert_eq!(text.lines().count(), statements().len());
    for (line, statement) in text.lines().zip(statements()) {
        assert_eq!(String::from_utf8(statement.encode()).unwrap(), line);
        assert_eq!(Statement::decode(line.as_bytes()), Ok(statement));
    }
}

#[test]
fn the_bootstrap_file_keeps_its_bytes() {
    let kept: BootstrapState = serde_json::from_slice(&fixture("founding.json")).unwrap();
    assert_eq!(serde_json::to_string_pretty(&kept).unwrap(), fixture_text("founding.json"));
    let (id, voters) = kept.voters().unwrap();
    assert_eq!((id, voters.len()), (super::raft_log::NODE, 3));
}
