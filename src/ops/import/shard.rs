//! The servers of one new shard: checks that they are unused, makes them replicate from an old master, promotes
//! the first, and resets them if the import is undone.

use super::source::OldMaster;
use crate::base::model::Address;
use crate::base::model::cluster::{ServerReport, SlotSet};
use crate::client::data::connection::{Access, Connection, NodeInfo};
use crate::client::progress::warn;
use crate::ops::persistence::{self, Setting, Settings};
use std::time::{Duration, Instant};

/// How long the sentinels get to release a server after its group was removed.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) struct NewServer {
    connection: Connection,
    pub(super) run_id: String,
    /// It was told to replicate, so it may hold imported data.
    is_used: bool,
    /// The original values of the directives that were changed to reach the old cluster.
    saved_directives: Vec<Setting>,
    /// The original values of the persistence settings that were raised. Only an undo restores them.
    own_persistence: Vec<Setting>,
}

pub(super) struct NewShard {
    pub(super) name: String,
    pub(super) slots: SlotSet,
    master: NewServer,
    replicas: Vec<NewServer>,
    /// The old master that `master` was last told to replicate from.
    upstream: Option<Address>,
}

/// How far a shard's servers have replicated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Replication {
    /// This server has no link to its master.
    Down(Address),
    /// A full sync, or the snapshot or AOF rewrite after it, is running.
    Copying { bytes: u64 },
    /// All links are up. `lag` is the most bytes that a server has yet to apply.
    Streaming { lag: u64, keys: Vec<(Address, u64)> },
}

impl NewServer {
    /// Refuses a server that holds anything, because the import replaces its data and an undo deletes it.
    pub(super) fn check(mut connection: Connection) -> Result<Self, String> {
        let info = connection.info()?;
        let report = ServerReport::decode(info.text("vedette_cluster"));
        let problem = if info.text("vedette_version").is_empty() {
            "is not a Vedette server; start it with `vedette server --cluster-enabled yes`".to_owned()
        } else if report.is_none() {
            "is not in cluster mode; restart it with `cluster-enabled yes`".to_owned()
        } else if info.text("vedette_role") != "unsupervised" {
            format!("belongs to the group '{}'; use another server", info.text("vedette_group"))
        } else if report.is_some_and(|report| report.cluster_id.is_some()) {
            "has the slot map of a cluster; restart it in an empty directory".to_owned()
        } else if !info.replication().is_master {
            "is a replica; if its data is not needed, send it REPLICAOF NO ONE and FLUSHALL".to_owned()
        } else if info.replication().connected_replicas > 0 {
            "has replicas; send them REPLICAOF NO ONE".to_owned()
        } else if info.number("loading") > 0 {
            "is loading data; use an empty server".to_owned()
        } else if info.keys() > 0 {
            format!("is not empty (keys: {}); use an empty server", info.keys())
        } else if info.number("number_of_libraries") > 0 {
            "has functions, which the import would replace; send it FUNCTION FLUSH".to_owned()
        } else if let Some(problem) = persistence::why_unsafe(&info) {
            problem
        } else {
            let run_id = info.text("run_id").to_owned();
            return Ok(NewServer {
                connection,
                run_id,
                is_used: false,
                own_persistence: Vec::new(),
                saved_directives: Vec::new(),
            });
        };
        Err(format!("the server {} {problem}", connection.address))
    }

    pub(super) fn address(&self) -> &Address {
        &self.connection.address
    }

    fn follow(&mut self, master: &Address) -> Result<(), String> {
        self.is_used = true;
        self.connection.call(&["REPLICAOF", &master.host, &master.port.to_string()])?;
        Ok(())
    }

    /// Reads INFO, and fails if this server cannot finish the import.
    fn replication_info(&mut self) -> Result<NodeInfo, String> {
        let info = self.connection.info()?;
        let (limit, used) = (info.number("maxmemory"), info.number("used_memory"));
        let problem = if info.text("run_id") != self.run_id {
            "was restarted".to_owned()
        } else if !info.text("vedette_apply_error").is_empty() {
            format!("cannot apply the old cluster's data: {}", info.text("vedette_apply_error"))
        } else if limit > 0 && used > limit {
            // A replica ignores the limit, but a master would evict imported keys.
            format!("needs {used} bytes for the data, but its maxmemory is {limit}; raise it")
        } else {
            return Ok(info);
        };
        Err(format!("the server {} {problem}", self.address()))
    }

    /// Group settings take over at the cutover, but the copy must be on disk before that.
    fn raise_persistence(&mut self, settings: &[Setting]) -> Result<(), String> {
        let raised = settings.iter().try_for_each(|(name, value)| self.override_directive(name, value));
        self.own_persistence = std::mem::take(&mut self.saved_directives);
        let lines = persistence::describe(settings);
        raised.map_err(|error| format!("{error}; add these lines to its configuration: {lines}"))
    }

    fn restore_persistence(&mut self) -> Result<(), String> {
        self.saved_directives.append(&mut self.own_persistence);
        self.restore_directives()
    }

    fn override_directive(&mut self, name: &'static str, value: &str) -> Result<(), String> {
        let reply = self.connection.call(&["CONFIG", "GET", name])?;
        let original = reply.as_array().and_then(|pair| pair.get(1)?.as_str());
        let original = original.ok_or_else(|| format!("{} does not report its {name}", self.address()))?;
        if original != value {
            self.saved_directives.push((name, original.to_owned()));
            self.connection.call(&["CONFIG", "SET", name, value])?;
        }
        Ok(())
    }

    fn stop_following(&mut self) -> Result<(), String> {
        self.connection.call(&["REPLICAOF", "NO", "ONE"])?;
        self.restore_directives()
    }

    fn restore_directives(&mut self) -> Result<(), String> {
        while let Some((name, value)) = self.saved_directives.last() {
            self.connection.call(&["CONFIG", "SET", name, value])?;
            self.saved_directives.pop();
        }
        Ok(())
    }

    /// Makes this an empty, unsupervised master again. Its group must no longer be monitored.
    fn reset(&mut self, group: &str) -> Result<(), String> {
        let began = Instant::now();
        // The second call uses a new connection if the first one was broken.
        let mut info = self.connection.info().or_else(|_| self.connection.info())?;
        while info.text("vedette_role") != "unsupervised" {
            if began.elapsed() > RELEASE_TIMEOUT {
                self.connection.call(&["VEDETTE", "RELEASE", group])?;
                break;
            }
            std::thread::sleep(Duration::from_millis(50));
            info = self.connection.info()?;
        }
        self.stop_following()?;
        // An unsupervised server would refuse both commands.
        self.override_directive("require-supervision", "no")?;
        let flushed = [["FLUSHALL", "ASYNC"], ["FUNCTION", "FLUSH"]]
            .iter()
            .try_for_each(|command| self.connection.call(command).map(drop));
        flushed.map_err(String::from).and(self.restore_directives())
    }
}

impl NewShard {
    pub(super) fn new(name: String, slots: SlotSet, master: NewServer, replicas: Vec<NewServer>) -> Self {
        NewShard { name, slots, master, replicas, upstream: None }
    }

    /// The master needs CONFIG to reach the old cluster. A replica needs it only for an undo.
    pub(super) fn check_config_command(&mut self) -> Result<(), String> {
        if self.master.connection.directive("masterauth")?.is_none() {
            return Err(format!(
                "the server {} refuses CONFIG, which the import needs; allow it under that name until the import ends",
                self.master.address()
            ));
        }
        for replica in &mut self.replicas {
            if replica.connection.directive("require-supervision")?.is_none() {
                warn(&format!(
                    "the server {} refuses CONFIG, so it keeps the copied data if the import is undone",
                    replica.address()
                ));
            }
        }
        Ok(())
    }

    pub(super) fn master(&self) -> &Address {
        self.master.address()
    }

    pub(super) fn replicas(&self) -> impl Iterator<Item = &Address> {
        self.replicas.iter().map(NewServer::address)
    }

    pub(super) fn contains(&self, server: &Address) -> bool {
        self.master() == server || self.replicas().any(|replica| replica == server)
    }

    fn servers(&mut self) -> impl Iterator<Item = &mut NewServer> {
        self.replicas.iter_mut().chain([&mut self.master])
    }

    pub(super) fn read_persistence(&mut self) -> Result<Vec<Settings>, String> {
        self.servers().map(|server| Settings::read(&mut server.connection)).collect()
    }

    pub(super) fn raise_persistence(&mut self, settings: &[Setting]) -> Result<(), String> {
        self.servers().try_for_each(|server| server.raise_persistence(settings))
    }

    /// Makes the master replicate from `old`. Returns false if it already does.
    pub(super) fn follow(&mut self, old: &Address, access: &Access) -> Result<bool, String> {
        match &self.upstream {
            Some(upstream) if upstream == old => return Ok(false),
            Some(_) => {}
            None => {
                self.master.is_used = true;
                self.master.override_directive("masteruser", access.user.as_deref().unwrap_or_default())?;
                self.master
                    .override_directive("masterauth", access.password.as_deref().unwrap_or_default())?;
                self.master
                    .override_directive("tls-replication", if access.tls.is_some() { "yes" } else { "no" })?;
            }
        }
        self.master.follow(old)?;
        self.upstream = Some(old.clone());
        Ok(true)
    }

    /// Compares the servers with `old`. Attaches the replicas once the master has the data, because it cannot
    /// serve them before.
    pub(super) fn replication(&mut self, old: &OldMaster) -> Result<Replication, String> {
        let master = self.master.address().clone();
        let (mut lag, mut keys) = (0, Vec::new());
        let mut upstream_info = old.info.clone();
        let mut pending = None;
        for (index, server) in std::iter::once(&mut self.master).chain(&mut self.replicas).enumerate() {
            if !server.is_used {
                server.follow(&master)?;
            }
            let info = server.replication_info()?;
            let (own, source) = (info.replication(), old.info.replication());
            let has_saved = persistence::has_saved(&info)
                .map_err(|problem| format!("the server {} {problem}", server.address()))?;
            if !own.is_replicating(&source.replid) {
                let is_copying = own.is_syncing || upstream_info.has_syncing_replica();
                pending = Some(match is_copying {
                    true => Replication::Copying { bytes: own.sync_read_bytes },
                    false => Replication::Down(server.address().clone()),
                });
                if index == 0 {
                    break;
                }
            } else if !has_saved {
                pending.get_or_insert(Replication::Copying { bytes: 0 });
            }
            lag = lag.max(source.master_offset.saturating_sub(own.replica_offset));
            keys.push((server.address().clone(), info.keys()));
            if index == 0 {
                upstream_info = info;
            }
        }
        Ok(pending.unwrap_or(Replication::Streaming { lag, keys }))
    }

    pub(super) fn promote(&mut self) -> Result<(), String> {
        self.master.stop_following()
    }

    /// Whether all replicas have reconnected after the promotion, so that sentinels find them at once.
    pub(super) fn has_all_replicas(&mut self) -> Result<bool, String> {
        let info = self.master.replication_info()?;
        let online = info.numbered("slave").filter(|(_, replica)| replica.contains("state=online"));
        Ok(online.count() >= self.replicas.len())
    }

    /// Fails if the master has restarted. Sentinels that first saw it afterwards would not notice lost keys.
    pub(super) fn check_master_process(&mut self) -> Result<(), String> {
        let server = &mut self.master;
        // The second call uses a new connection if the first one was broken.
        let info = server.connection.info().or_else(|_| server.connection.info())?;
        if info.text("run_id") != server.run_id {
            return Err(format!("the server {} was restarted", server.address()));
        }
        Ok(())
    }

    /// Removes the imported data. Returns one message for each server that could not be reset.
    pub(super) fn reset(&mut self) -> Vec<String> {
        let name = self.name.clone();
        let failures = self.servers().filter_map(|server| {
            let emptied = if server.is_used { server.reset(&name) } else { Ok(()) };
            // Last, so that the flush reaches the files.
            let error = emptied.and_then(|()| server.restore_persistence()).err()?;
            Some(format!("restart {} in an empty directory before the next try ({error})", server.address()))
        });
        failures.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::{Read, Write};
    use std::sync::Arc;

    #[test]
    fn a_master_that_restarted_after_its_promotion_is_refused() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = Address::new("127.0.0.1", listener.local_addr().unwrap().port());
        std::thread::spawn(move || {
            for reply in ["$10\r\nrun_id:a\r\n\r\n", "$10\r\nrun_id:b\r\n\r\n"] {
                let (mut stream, _) = listener.accept().unwrap();
                assert!(stream.read(&mut [0; 256]).unwrap() > 0);
                stream.write_all(reply.as_bytes()).unwrap();
            }
        });
        let access = Access { user: None, password: None, tls: None, flag_prefix: "--" };
        let connection = Connection::new(&address, &Arc::new(access));
        let master = NewServer {
            connection,
            run_id: "a".to_owned(),
            is_used: true,
            own_persistence: Vec::new(),
            saved_directives: Vec::new(),
        };
        let mut shard = NewShard::new("s".to_owned(), SlotSet::all(), master, Vec::new());
        assert_eq!(shard.check_master_process(), Ok(()));
        assert!(shard.check_master_process().unwrap_err().contains("was restarted"));
    }
}
