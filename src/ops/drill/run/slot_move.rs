//! The slot move of `interrupt-move`: fills the slots, starts the move slowly enough to interrupt it, and finds
//! out afterwards which servers hold the keys.

use super::keys::{key, tags_in};
use super::{CALL_DEADLINE, DrillTarget, POLL, observer};
use crate::base::model::Address;
use crate::base::model::cluster::status::{ClusterStatus, MoveStatus, ShardStatus};
use crate::base::model::cluster::{ExportPhase, ExportReport, ServerReport, Slot, SlotSet};
use crate::base::model::info::Info;
use crate::base::resp::{RedisError, Reply};
use crate::io::net::client::{Client, ClientError};
use crate::ops::drill::scoring::cluster::{MoveRecord, MovedKeys, WriterRecord};
use std::time::Duration;
use tokio::time::Instant;

const SLOTS: usize = 256;
const KEYS: usize = 1000;
const VALUE_BYTES: usize = 2048;
/// In bytes per second. The copy takes about 2 s, which leaves time to interrupt it.
const MOVE_RATE: usize = KEYS * VALUE_BYTES / 2;
/// Commands per round trip. Bounded, so that neither side's socket buffer fills.
const BATCH: usize = 32;
const REPLY_DEADLINE: Duration = Duration::from_secs(10);
const START_TIMEOUT: Duration = Duration::from_secs(30);
const CONVERGENCE_TIMEOUT: Duration = Duration::from_secs(15);

/// A shard's part in a slot move.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum MoveSide {
    Source,
    #[default]
    Target,
}

pub(super) struct SlotMove {
    drill: DrillTarget,
    cluster: String,
    source: ShardStatus,
    target: ShardStatus,
    slots: SlotSet,
    keys: Vec<String>,
    /// The move's ID, once it is requested.
    id: Option<u64>,
    /// The move as the sentinels last reported it.
    status: Option<MoveStatus>,
    on_source: Vec<MovedKeys>,
    on_target: Vec<MovedKeys>,
}

impl SlotMove {
    /// Plans a move of the source's last slots, except `reserved`.
    pub(super) fn new(
        drill: &DrillTarget,
        drill_id: u64,
        cluster: &str,
        (source, target): (&ShardStatus, &ShardStatus),
        reserved: Option<Slot>,
    ) -> Self {
        let slots: SlotSet =
            source.slots.iter().rev().filter(|slot| Some(*slot) != reserved).take(SLOTS).collect();
        let keys = tags_in(drill_id, &slots).take(KEYS).map(|tag| key(&tag, "moved")).collect();
        SlotMove {
            drill: drill.clone(),
            cluster: cluster.to_owned(),
            source: source.clone(),
            target: target.clone(),
            slots,
            keys,
            id: None,
            status: None,
            on_source: Vec::new(),
            on_target: Vec::new(),
        }
    }

    pub(super) fn slots(&self) -> &SlotSet {
        &self.slots
    }

    /// Writes the keys to the source, and waits for all its replicas.
    pub(super) async fn fill(&self) -> Result<(), String> {
        let master = &self.source.master;
        let failed =
            |why: &dyn std::fmt::Display| format!("cannot write the keys to move to {master}: {why}");
        let mut client =
            self.drill.to_server(master, REPLY_DEADLINE).await.map_err(|error| failed(&error))?;
        let commands = self.keys.iter().map(|key| vec!["SET".to_owned(), key.clone(), value_of(key)]);
        let replies = pipeline(&mut client, commands.collect()).await.map_err(|error| failed(&error))?;
        if let Some(error) = replies.iter().find_map(Reply::error) {
            return Err(failed(&error));
        }
        let replicas = self.source.replicas.len();
        match client.call(&["WAIT", &replicas.to_string(), "5000"], REPLY_DEADLINE).await {
            Ok(Reply::Integer(count)) if count >= replicas as i64 => Ok(()),
            _ => Err(failed(&"its replicas did not acknowledge them")),
        }
    }

    /// Requests the move. Returns, with a progress message, when the source has sent some of the keys.
    pub(super) async fn begin(&mut self) -> Result<String, String> {
        let deadline = Instant::now() + START_TIMEOUT;
        let status = observer::fresh_status(&self.drill).await.ok_or("no sentinel has quorum contact")?;
        let cluster = status.clusters.iter().find(|cluster| cluster.name == self.cluster);
        self.id = cluster.map(|cluster| cluster.next_move_id);
        self.request(&["SET", &self.cluster, "move-rate", &MOVE_RATE.to_string()], deadline).await?;
        self.request(&["MOVE", &self.cluster, &self.slots.to_string(), &self.target.name], deadline).await?;
        while Instant::now() < deadline {
            let export = self.export_report().await.filter(|export| export.phase == ExportPhase::Copying);
            if let Some(export) = export.filter(|export| export.keys_sent >= export.keys_total.div_ceil(10)) {
                return Ok(format!(
                    "slots {} are moving from {} to {}: {} of {} keys are sent",
                    self.slots, self.source.name, self.target.name, export.keys_sent, export.keys_total
                ));
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        Err(format!("the move was not seen copying keys within {} s", START_TIMEOUT.as_secs()))
    }

    /// Sends a `SENTINEL CLUSTER` subcommand, and repeats it while the answer is TRYAGAIN.
    async fn request(&self, args: &[&str], deadline: Instant) -> Result<(), String> {
        let failed = |why: &dyn std::fmt::Display| format!("cannot start the move: {why}");
        let sentinel = self.drill.sentinels.first().ok_or("there is no sentinel")?;
        let mut client = self.drill.to_sentinel(sentinel, REPLY_DEADLINE).await.map_err(|e| failed(&e))?;
        let command = [&["SENTINEL", "CLUSTER"], args].concat();
        loop {
            match client.call(&command, REPLY_DEADLINE).await.map_err(|error| failed(&error))? {
                Reply::Error(text)
                    if RedisError::of(&text) == RedisError::TryAgain && Instant::now() < deadline => {}
                Reply::Error(text) => return Err(failed(&text)),
                _ => return Ok(()),
            }
            tokio::time::sleep(POLL).await;
        }
    }

    /// Asks the source itself, because a sentinel's copy of this report may be a probe interval old.
    async fn export_report(&self) -> Option<ExportReport> {
        let mut client = self.drill.to_server(&self.source.master, CALL_DEADLINE).await.ok()?;
        let reply = client.call(&["INFO"], CALL_DEADLINE).await.ok()?;
        ServerReport::decode(Info::parse(reply.as_str()?).get("vedette_cluster")?)?.export
    }

    pub(super) fn observe(&mut self, cluster: &ClusterStatus) {
        self.status = cluster.moves.iter().find(|status| Some(status.id) == self.id).cloned();
    }

    pub(super) fn is_open(&self) -> bool {
        self.status.as_ref().is_none_or(|status| status.state.is_open())
    }

    /// Reads the moved slots on every server of both shards. Retries while replicas catch up.
    pub(super) async fn read_data(&mut self) {
        let deadline = Instant::now() + CONVERGENCE_TIMEOUT;
        loop {
            self.on_source = self.read_shard(&self.source).await;
            self.on_target = self.read_shard(&self.target).await;
            // The total includes the writer's list.
            let keys = self.keys.len() as u64;
            let is_settled = self.on_source.iter().all(|server| server.total == Some(0))
                && self
                    .on_target
                    .iter()
                    .all(|server| (server.intact, server.total) == (Some(keys), Some(keys + 1)));
            if is_settled || Instant::now() > deadline {
                return;
            }
            tokio::time::sleep(POLL).await;
        }
    }

    async fn read_shard(&self, shard: &ShardStatus) -> Vec<MovedKeys> {
        let mut servers = Vec::new();
        for server in servers_of(shard) {
            let (total, intact) = self.read_server(&server).await.unzip();
            servers.push(MovedKeys { server, total, intact });
        }
        servers
    }

    /// The number of keys in the moved slots, and the number of written keys that have the right value.
    async fn read_server(&self, server: &Address) -> Option<(u64, u64)> {
        let mut client = self.drill.to_server(server, REPLY_DEADLINE).await.ok()?;
        client.call(&["READONLY"], REPLY_DEADLINE).await.ok()?;
        let count = |slot: Slot| vec!["CLUSTER".to_owned(), "COUNTKEYSINSLOT".to_owned(), slot.to_string()];
        let counts = pipeline(&mut client, self.slots.iter().map(count).collect()).await.ok()?;
        let total =
            counts.iter().map(|count| u64::try_from(count.as_integer()?).ok()).sum::<Option<u64>>()?;
        let reads = self.keys.iter().map(|key| vec!["GET".to_owned(), key.clone()]).collect();
        let values = pipeline(&mut client, reads).await.ok()?;
        let intact =
            self.keys.iter().zip(&values).filter(|(key, value)| value.as_str() == Some(&value_of(key)));
        Some((total, intact.count() as u64))
    }

    pub(super) fn into_record(self, writer: WriterRecord) -> MoveRecord {
        MoveRecord {
            status: self.status,
            keys: self.keys.len() as u64,
            on_source: self.on_source,
            on_target: self.on_target,
            writer,
        }
    }
}

pub(super) fn servers_of(shard: &ShardStatus) -> Vec<Address> {
    std::iter::once(&shard.master).chain(&shard.replicas).cloned().collect()
}

/// A value that depends on its key, so that a value under the wrong key is noticed.
fn value_of(key: &str) -> String {
    key.chars().cycle().take(VALUE_BYTES).collect()
}

async fn pipeline(client: &mut Client, commands: Vec<Vec<String>>) -> Result<Vec<Reply>, ClientError> {
    let mut replies = Vec::new();
    for batch in commands.chunks(BATCH) {
        for command in batch {
            client.send(command).await?;
        }
        for _ in batch {
            replies.push(client.read(REPLY_DEADLINE).await?);
        }
    }
    Ok(replies)
}
