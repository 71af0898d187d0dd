//! The messages with which a sentinel joins a fleet.

use super::{fixture, fixture_text};
use vedette::base::model::Address;
use vedette::sentinel::fleet::membership::{JoinReply, JoinRequest, JoinVerdict};
use vedette::sentinel::fleet::peer::{PeerMessage, codec};

#[test]
fn the_request_and_its_peer_message_keep_their_bytes() {
    let request = JoinRequest {
        id: 4,
        uuid: "4".repeat(32),
        run_id: "a".repeat(40),
        address: Address::new("192.0.2.4", 26379),
        announced: true,
        empty_log: false,
    };
    assert_eq!(JoinRequest::decode(&fixture("join-request.json")).as_ref(), Some(&request));
    assert_eq!(request.encode(), fixture("join-request.json"));
    let message = PeerMessage::Join(request);
    assert_eq!(codec::encode(&message), fixture("join-message.bin"));
    assert_eq!(codec::decode(&fixture("join-message.bin")), Ok(message));
}

#[test]
fn every_reply_keeps_its_bytes() {
    let verdicts = [
        JoinVerdict::NoFleet,
        JoinVerdict::InitialVoter,
        JoinVerdict::Accepted,
        JoinVerdict::NoMajority,
        JoinVerdict::Duplicate,
        JoinVerdict::Unsupported,
        JoinVerdict::Removed,
        JoinVerdict::Full,
        JoinVerdict::AskLeader(Address::new("192.0.2.1", 26379)),
        JoinVerdict::UseId(5),
    ];
    let text = fixture_text("join-replies.jsonl");
    assert_eq!(text.lines().count(), verdicts.len());
    for (line, verdict) in text.lines().zip(verdicts) {
        let reply = JoinReply { from: 2, verdict };
        assert_eq!(String::from_utf8(reply.encode()).unwrap(), line);
        assert_eq!(JoinReply::decode(line.as_bytes()), Some(reply));
    }
}
