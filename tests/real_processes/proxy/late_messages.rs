//! A message that reaches a subscriber's new shard after the old one has delivered it.

use super::support::Proxy;
use crate::support::fleet::{CLUSTER, Cluster, info_field};
use crate::support::{Wire, all_threads_stopped, eventually};
use rustix::process::{Pid, Signal, kill_process};
use vedette::base::resp::Reply;

struct Shard {
    master_port: u16,
    pids: Vec<u32>,
}

impl Shard {
    fn find(fleet: &Cluster, name: &str) -> Shard {
        let has = |port: u16, field: &str, value: &str| info_field(port, field).unwrap() == value;
        let ports =
            Vec::from_iter(fleet.servers.iter().copied().filter(|&port| has(port, "vedette_group", name)));
        Shard {
            master_port: *ports.iter().find(|&&port| has(port, "role", "master")).unwrap(),
            pids: ports
                .iter()
                .map(|&port| info_field(port, "process_id").unwrap().parse().unwrap())
                .collect(),
        }
    }

    fn signal(&self, signal: Signal) {
        for &pid in &self.pids {
            kill_process(Pid::from_raw(pid as i32).unwrap(), signal).unwrap();
            eventually("the signal has arrived", || all_threads_stopped(pid) == (signal == Signal::STOP));
        }
    }
}

fn last_word(reply: &Reply) -> &str {
    reply.as_array().unwrap().last().unwrap().as_str().unwrap()
}

#[test]
fn a_message_is_not_repeated_on_the_next_home_shard() {
    let fleet = Cluster::start("--shards 2 --replicas 1 --sentinels 1");
    let proxy = Proxy::start(CLUSTER, &fleet.sentinels, "");
    let [old, new] = [0, 1].map(|index| Shard::find(&fleet, &fleet.layout()[index].0));
    let mut subscriber = proxy.connect();
    assert_eq!(subscriber.line("SUBSCRIBE news").error(), None);

    // The message stays with its sender until the other shard answers the handshake of the bus.
    new.signal(Signal::STOP);
    assert_eq!(Wire::connect(old.master_port).line("PUBLISH news first").as_integer(), Some(1));
    assert_eq!(last_word(&subscriber.next().unwrap()), "first");
    old.signal(Signal::STOP);
    new.signal(Signal::CONT);
    eventually("the subscriber has moved", || {
        proxy.connect().line("PUBLISH news second").as_integer() == Some(1)
    });
    assert_eq!(last_word(&subscriber.next().unwrap()), "second");
    old.signal(Signal::CONT);

    let mut next = Reply::Null;
    eventually("a message from the old shard arrives", || {
        Wire::once(old.master_port, &["PUBLISH", "news", "third"]);
        next = subscriber.line("PING nothing");
        last_word(&next) != "nothing"
    });
    assert_eq!(last_word(&next), "third");
}
