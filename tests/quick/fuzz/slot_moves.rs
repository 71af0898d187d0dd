//! Fuzzes both directions of a slot move: the stream that a target applies, and the responses that a source reads.

use super::{Target, Verdict};
use crate::support::bench::now;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use vedette::base::config::server::ServerConfig;
use vedette::base::model::cluster::{
    Announcement, ClusterMap, MapVersion, MoveAttempt, Node, Shard, SlotSet, key_slot,
};
use vedette::base::model::{Address, GroupId};
use vedette::base::resp::{Batch, Limits, Parser, encode};
use vedette::base::session::{Outbox, SessionId};
use vedette::base::stdx::Rng;
use vedette::server::cluster::link::{LinkAction, LinkEvent};
use vedette::server::{Action, Input, Server};

/// The master of the shard `own`, with one connection.
struct Master {
    server: Server,
    session: SessionId,
    outbox: Arc<Outbox>,
    map: ClusterMap,
}

impl Master {
    /// The map lists attempt 2, which moves the slot of `{m}` out of or into this shard.
    fn new(is_source: bool) -> Master {
        let mut config = ServerConfig::default();
        config.apply_text("cluster-enabled yes\nrepl-backlog-size 16kb\n", "test").unwrap();
        let mut server = Server::new(config, 7, now());
        let (address, outbox) = (SocketAddr::from((Ipv4Addr::LOCALHOST, 5)), Arc::new(Outbox::default()));
        let session = server.open(now(), address, address, outbox.clone()).unwrap().0;
        let slots = SlotSet::from_iter([key_slot(b"m")]);
        let [source, target] = if is_source { ["own", "other"] } else { ["other", "own"] }.map(str::to_owned);
        let shard = |name: &str, slots, port| {
            let address = Address::new("127.0.0.1", port);
            let master = Node { announced: Announcement::assumed(&address), address, failed: false };
            Shard {
                name: name.to_owned(),
                slots,
                epoch: 1,
                config_epoch: port.into(),
                master,
                replicas: Vec::new(),
            }
        };
        let map = ClusterMap {
            name: "fuzz".to_owned(),
            id: GroupId::from_bytes([1; 16]),
            version: MapVersion { layout: 1, revision: 0 },
            shards: vec![shard(&source, slots.clone(), 1), shard(&target, slots.complement(), 2)],
            moves: Vec::new(),
        };
        let mut master = Master { server, session, outbox, map };
        master.send(&[b"VEDETTE", b"LEASE", b"own", b"1", b"60000", b"0", b"0", b"1", b""]);
        master.handle(Input::Tick);
        master.publish(None);
        master.publish(Some(MoveAttempt { attempt: 2, slots, source, target, acks: 0, rate: 0 }));
        master
    }

    fn publish(&mut self, attempt: Option<MoveAttempt>) {
        self.map.version.revision += 1;
        self.map.moves = Vec::from_iter(attempt);
        let reply = self.send(&[b"VEDETTE", b"MAP", b"own", &self.map.encode()]);
        assert!(reply.contains("+OK\r\n"), "{reply}");
    }

    /// Returns the reply, after any output that was queued before.
    fn send(&mut self, args: &[&[u8]]) -> String {
        let (mut request, mut batch, mut out) = (Vec::new(), Batch::default(), Vec::new());
        encode::command(&mut request, args);
        batch.fill(&mut Parser::default(), &request, &Limits::AFTER_AUTH, 1).unwrap();
        self.server.execute_batch(now(), self.session, &batch, &request, &|| now().mono, &mut out);
        String::from_utf8_lossy(&out).into_owned()
    }

    /// Handles the input and completes the writes of the state file that it causes.
    fn handle(&mut self, input: Input) -> Vec<Action> {
        let mut actions = Vec::new();
        self.server.handle(now(), input, &mut actions);
        for action in &actions {
            if let Action::Keep { ticket, .. } | Action::KeepWithGroupId { ticket, .. } = *action {
                self.handle(Input::Kept { ticket, result: Ok(()) });
            }
        }
        actions
    }
}

fn import_stream(input: &[u8], rng: &mut Rng) -> Verdict {
    let mut target = Master::new(false);
    assert!(target.send(&[b"SET", b"own", b"1"]).ends_with("+OK\r\n"));
    let id = target.map.id.to_string();
    assert_eq!(target.send(&[b"REPLCONF", b"vedette-import", id.as_bytes(), b"2", b"1", b"1"]), "+OK\r\n");
    for chunk in input.chunks(rng.usize(20..400)) {
        target.send(&[b"REPLCONF", b"vedette-import-data", chunk]);
        target.handle(Input::Tick);
        target.outbox.drain_all(&mut Vec::new());
    }
    if target.send(&[b"KEYS", b"*"]) != "*1\r\n$3\r\nown\r\n" {
        return Err("the import changed the visible keys".into());
    }
    target.publish(None);
    if !target.send(&[b"MEMORY", b"STATS"]).contains("keys.count\r\n:1\r\n") {
        return Err("imported keys remain after the abort".into());
    }
    match target.send(&[b"GET", b"own"]).as_str() {
        "$1\r\n1\r\n" => Ok(()),
        _ => Err("the import changed a key of the target".into()),
    }
}

fn import_responses(input: &[u8], _: &mut Rng) -> Verdict {
    let mut source = Master::new(true);
    assert!(source.send(&[b"SET", b"{m}", b"1"]).ends_with("+OK\r\n"));
    let link = source.handle(Input::Tick).into_iter().find_map(|action| match action {
        Action::Link(LinkAction::Open { link, .. }) => Some(link),
        _ => None,
    });
    let link = link.ok_or("the source opened no link")?;
    for line in input.split_inclusive(|&byte| byte == b'\n') {
        source.handle(Input::Link(LinkEvent::Received { link, bytes: line.to_vec().into() }));
        (0..3).for_each(|_| drop(source.handle(Input::Tick)));
    }
    let is_sealed = source.send(&[b"INFO", b"vedette"]).contains("\"sealed\"");
    if is_sealed && !String::from_utf8_lossy(input).contains("+SEALED") {
        return Err("the source is sealed without a confirmation".into());
    }
    source.publish(None);
    match source.send(&[b"GET", b"{m}"]).as_str() {
        "$1\r\n1\r\n" => Ok(()),
        _ => Err("the source does not serve its key after the abort".into()),
    }
}

#[test]
fn import_streams() {
    Target { name: "import_streams", mutations: 100, memory_max: 64 << 20, judge: import_stream }.run();
}

#[test]
fn import_target_responses() {
    Target { name: "import_responses", mutations: 60, memory_max: 32 << 20, judge: import_responses }.run();
}
