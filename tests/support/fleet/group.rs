//! A running group with its sentinels: queries, and waits that show the logs when they fail.

use super::{Builder, Daemon, field};
use crate::support::{DEADLINE, Wire, pause_between_polls, redis_cli};
use std::fs;
use std::time::{Duration, Instant};
use vedette::base::model::status::{GroupStatus, Status};
use vedette::base::resp::Reply;

pub(crate) const GROUP: &str = "mymaster";

pub(crate) struct Fleet {
    pub(crate) data: Vec<Daemon>,
    pub(crate) sentinels: Vec<Daemon>,
    /// The flags with which redis-cli and `vedette` connect. Empty without TLS.
    pub(crate) tls_flags: Vec<String>,
    /// Declared last, so that the processes end before it is removed.
    pub(crate) dir: tempfile::TempDir,
}

impl Fleet {
    pub(crate) fn builder() -> Builder {
        Builder::default()
    }

    /// Starts three bundled servers and three sentinels, and waits until they are ready.
    pub(crate) fn start() -> Self {
        Fleet::builder().start()
    }

    /// What redis-cli prints for one command.
    pub(crate) fn cli(&self, port: u16, args: &[&str]) -> String {
        redis_cli(port, &self.tls_flags, args)
    }

    /// Waits until the condition holds for the port of every sentinel.
    pub(crate) fn await_sentinels(&self, what: &str, condition: impl Fn(u16) -> bool) {
        self.wait(what, DEADLINE, || self.sentinels.iter().all(|sentinel| condition(sentinel.port)));
    }

    pub(crate) fn await_ready(&self, replicas: usize) {
        let ready = |sentinel: &Daemon| {
            self.named_by(sentinel).is_some()
                && Wire::once(sentinel.port, &["SENTINEL", "REPLICAS", GROUP])
                    .and_then(|reply| reply.as_array().map(<[Reply]>::len))
                    == Some(replicas)
        };
        self.wait("the fleet is ready", DEADLINE, || {
            self.sentinels.iter().all(ready) && self.sync_set_size() >= replicas
        });
    }

    /// The sync set size that the first sentinel reports: the replicas that count for WAIT and promotion.
    fn sync_set_size(&self) -> usize {
        let reply = Wire::once(self.sentinels[0].port, &["SENTINEL", "REPLICAS", GROUP]);
        let in_set = |map: &Reply| field(map, "vedette-in-sync").as_deref() == Some("yes");
        reply
            .as_ref()
            .and_then(Reply::as_array)
            .map_or(0, |maps| maps.iter().filter(|map| in_set(map)).count())
    }

    /// The master's port according to `sentinel`, if it reports a master.
    pub(crate) fn named_by(&self, sentinel: &Daemon) -> Option<u16> {
        let reply = Wire::once(sentinel.port, &["SENTINEL", "GET-MASTER-ADDR-BY-NAME", GROUP])?;
        reply.as_array()?.get(1)?.as_integer().map(|port| port as u16)
    }

    /// A field of `SENTINEL MASTER`. Retries, because a sentinel without a leader withholds the reply.
    pub(crate) fn group_field(&self, sentinel: u16, name: &str) -> String {
        let mut value = None;
        self.wait(&format!("the sentinel reports {name}"), DEADLINE, || {
            let map = Wire::once(sentinel, &["SENTINEL", "MASTER", GROUP]);
            value = map.as_ref().and_then(|map| field(map, name));
            value.is_some()
        });
        value.unwrap()
    }

    /// The master named by the first sentinel that answers. Retries during elections, as a client would.
    pub(crate) fn master(&self) -> Option<u16> {
        let began = Instant::now();
        loop {
            let named = self.sentinels.iter().find_map(|sentinel| self.named_by(sentinel));
            if named.is_some() || began.elapsed() > DEADLINE {
                return named;
            }
            std::thread::sleep(Duration::from_millis(10));
        }
    }

    /// Starts one more data server, with a new directory, and returns its index.
    pub(crate) fn add_server(&mut self, builder: &Builder, port: u16, master: Option<u16>) -> usize {
        let folders = fs::read_dir(self.dir.path()).unwrap().count();
        self.data.push(builder.server(self.dir.path(), 101 + folders, port, master));
        self.data.len() - 1
    }

    /// The group in SENTINEL STATUS of the first sentinel that answers.
    pub(crate) fn group_status(&self) -> GroupStatus {
        self.status().groups.remove(0)
    }

    pub(crate) fn status(&self) -> Status {
        let mut status = None;
        self.wait("a sentinel reports the group", DEADLINE, || {
            let ask = |sentinel: &Daemon| Wire::once(sentinel.port, &["SENTINEL", "STATUS"]);
            let reply = self.sentinels.iter().find_map(ask);
            status = reply.and_then(|reply| serde_json::from_str::<Status>(reply.as_str()?).ok());
            status.as_ref().is_some_and(|status| !status.groups.is_empty())
        });
        status.unwrap()
    }

    /// Whether any sentinel has logged this event.
    pub(crate) fn has_logged(&self, event: &str) -> bool {
        self.sentinels.iter().any(|sentinel| sentinel.log().contains(event))
    }

    /// Waits until exactly the servers at these ports are in the sync set.
    pub(crate) fn await_sync_set(&self, ports: &[u16]) {
        self.wait(&format!("the sync set is {ports:?}"), DEADLINE, || {
            let status = self.group_status();
            // The first members can be promoted only after their set has settled.
            let (is_settled, set) =
                (ports.is_empty() || status.situation.name() != "none-in-sync", status.sync_set);
            is_settled && set.len() == ports.len() && set.iter().all(|member| ports.contains(&member.port))
        });
    }

    /// Retries the write until it is accepted, because a master whose lease lapsed refuses writes briefly.
    pub(crate) fn write(&self, port: u16, args: &[&str]) {
        self.wait(&format!("{args:?} is accepted"), DEADLINE, || {
            Wire::once(port, args).is_some_and(|reply| reply.error().is_none())
        });
    }

    /// Retries a sentinel command until it is accepted, because the fleet may have no leader or lose it
    /// before the reply.
    pub(crate) fn sentinel_command(&self, port: u16, args: &[&str]) {
        self.wait(&format!("{args:?} is accepted or already in progress"), DEADLINE, || {
            let reply = Wire::once(port, args);
            reply.is_some_and(|reply| {
                reply.is_ok() || reply.error().is_some_and(|error| error.contains("already in progress"))
            })
        });
    }

    pub(crate) fn index_of(&self, port: u16) -> usize {
        self.data.iter().position(|process| process.port == port).expect("a data server of this fleet")
    }

    /// Waits until every running sentinel reports the same master other than `old`. Returns its port and the
    /// time taken.
    pub(crate) fn await_switch(&self, old: u16, within: Duration) -> (u16, Duration) {
        let started = Instant::now();
        let mut named = None;
        self.wait("every sentinel names another master", within, || {
            let names: Vec<_> =
                self.sentinels.iter().filter(|s| s.is_running()).map(|s| self.named_by(s)).collect();
            named = names.first().copied().flatten();
            named.is_some_and(|port| port != old) && names.iter().all(|name| *name == named)
        });
        (named.unwrap(), started.elapsed())
    }

    /// Kills the master, waits for the next one, and starts the killed one again as its replica.
    pub(crate) fn fail_over(&mut self, within: Duration) {
        let master = self.master().expect("a master before the failover");
        let index = self.index_of(master);
        self.data[index].kill();
        let (successor, _) = self.await_switch(master, within);
        self.data[index].start();
        self.await_replicas(successor);
    }

    /// Index of the sentinel that is the Raft leader.
    pub(crate) fn leader(&self) -> usize {
        let mut leader = None;
        self.wait("a Raft leader", DEADLINE, || {
            leader = self.sentinels.iter().position(|s| {
                s.is_running()
                    && Wire::once(s.port, &["INFO"])
                        .and_then(|reply| reply.as_str().map(|text| text.contains("raft_role:leader")))
                        == Some(true)
            });
            leader.is_some()
        });
        leader.unwrap()
    }

    /// Waits until all data servers but the master follow it with the link up.
    pub(crate) fn await_replicas(&self, master: u16) {
        self.wait("all others follow the master", DEADLINE, || {
            self.data.iter().filter(|process| process.port != master).all(|process| {
                Wire::once(process.port, &["INFO", "replication"]).is_some_and(|reply| {
                    let text = reply.as_str().unwrap_or("");
                    text.contains(&format!("master_port:{master}\r"))
                        && text.contains("master_link_status:up")
                })
            })
        });
    }

    pub(crate) fn wait(&self, what: &str, within: Duration, mut condition: impl FnMut() -> bool) {
        let start = Instant::now();
        while !condition() {
            assert!(start.elapsed() < within, "not within {within:?}: {what}\n{}", self.logs());
            pause_between_polls(start);
        }
    }

    /// The last lines of every process, for the report of a failed test.
    pub(crate) fn logs(&self) -> String {
        self.data.iter().chain(&self.sentinels).map(Daemon::log_tail).collect()
    }
}
