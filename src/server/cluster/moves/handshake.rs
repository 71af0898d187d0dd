//! The `REPLCONF` requests that a source sends to its target.

use super::apply::ImportMemory;
use super::import::Import;
use super::protocol::{Failure, IMPORT, IMPORT_DATA, Response, STORED_LAYOUT};
use crate::base::config::server::ServerConfig;
use crate::base::model::GroupId;
use crate::base::model::cluster::MoveAttempt;
use crate::base::session::Session;
use crate::base::stdx::number::parse_i64;
use crate::data::commands::CommandError;
use crate::server::Level;
use crate::server::cluster::Cluster;
use crate::server::context::Context;
use crate::server::replication::Replicator;

pub(crate) enum MoveRequest<'a> {
    StoredLayout { cluster: &'a [u8] },
    Handshake(Handshake<'a>),
    Data(&'a [u8]),
}

pub(crate) struct Handshake<'a> {
    cluster: &'a [u8],
    attempt: u64,
    keys: u64,
    bytes: u64,
}

impl<'a> MoveRequest<'a> {
    /// Returns `None` for a `REPLCONF` that does not belong to a slot move.
    pub(crate) fn parse(
        config: &ServerConfig,
        in_exec: bool,
        argv: &[&'a [u8]],
    ) -> Option<Result<Self, CommandError>> {
        let (option, args) = argv[1..].split_first()?;
        let is = |name: &str| option.eq_ignore_ascii_case(name.as_bytes());
        let number = |arg: &[u8]| parse_i64(arg).and_then(|number| u64::try_from(number).ok());
        Some(match *args {
            [_, cluster] if is(STORED_LAYOUT) => Ok(MoveRequest::StoredLayout { cluster }),
            _ if !config.cluster.enabled || !(is(IMPORT_DATA) || is(IMPORT)) => return None,
            _ if in_exec => Err("ERR slots cannot be imported inside a transaction".into()),
            [chunk] if is(IMPORT_DATA) => Ok(MoveRequest::Data(chunk)),
            [cluster, attempt, keys, bytes] if is(IMPORT) => match [attempt, keys, bytes].map(number) {
                [Some(attempt), Some(keys), Some(bytes)] => {
                    Ok(MoveRequest::Handshake(Handshake { cluster, attempt, keys, bytes }))
                }
                _ => Err(CommandError::NotInteger),
            },
            _ => Err(CommandError::Syntax),
        })
    }
}

impl Cluster {
    /// The layout version in the map file, or -1 if the file is not of this cluster.
    pub(crate) fn stored_layout(&self, cluster: &[u8]) -> i64 {
        let stored = self.stored_map.as_ref().filter(|(id, _)| id.as_str().as_bytes() == cluster);
        stored.map_or(-1, |(_, layout)| i64::try_from(*layout).unwrap_or(i64::MAX))
    }

    /// Finds the attempt in the slot map, and returns it with the cluster's ID.
    pub(crate) fn check_handshake(
        &self,
        replication: &Replicator,
        handshake: &Handshake<'_>,
    ) -> Result<(GroupId, MoveAttempt), Response> {
        let Handshake { cluster, attempt: number, .. } = *handshake;
        let failed = |reason: &str| Err(Response::Failed(Failure::transient(reason)));
        let Some(topology) = self.master_topology(replication) else {
            return Err(Response::TryAgain("a slot map that names it as master".to_owned()));
        };
        let (map, own_name) = (topology.map(), topology.own_shard().map(|shard| &shard.name));
        if cluster != map.id.to_string().as_bytes() {
            return failed("the target belongs to another cluster");
        }
        let listed = topology.own_move().filter(|listed| listed.attempt == number);
        let Some(attempt) = listed.filter(|listed| Some(&listed.target) == own_name).cloned() else {
            return match map.version.revision < number {
                true => Err(Response::TryAgain("the slot map that lists this attempt".to_owned())),
                false => failed("the target's slot map does not list this attempt"),
            };
        };
        if self.moves.import.is_some() {
            return failed("the target has already accepted this attempt once");
        }
        Ok((map.id.clone(), attempt))
    }

    /// Accepts a checked attempt if its keys fit. The keys of earlier attempts must have been deleted.
    pub(crate) fn begin_import(
        &mut self,
        cx: &mut Context,
        session: &Session,
        handshake: &Handshake<'_>,
        (cluster_id, attempt): (GroupId, MoveAttempt),
        memory: &ImportMemory,
    ) -> Response {
        let Handshake { attempt: number, keys, bytes, .. } = *handshake;
        if keys > 0
            && let Err(failure) = memory.check_move(cx, bytes, number)
        {
            if memory.holds_deleted_keys {
                return Response::TryAgain("deleted keys to be freed".to_owned());
            }
            cx.log(Level::Warning, format!("slot move attempt {number}: import refused: {}", failure.reason));
            return Response::Failed(failure);
        }
        let (slots, source) = (&attempt.slots, &attempt.source);
        let line =
            format!("slot move attempt {number}: importing slots {slots} ({keys} keys) from shard {source}");
        cx.log(Level::Info, line);
        self.moves.import = Some(Box::new(Import::new(
            cluster_id,
            attempt,
            session,
            keys > 0,
            self.standby_nodes.clone(),
            &cx.buffers,
        )));
        Response::Accepted
    }

    /// Writes no reply. Progress is reported when the bytes have been applied.
    pub(crate) fn receive_import_data(
        &mut self,
        cx: &mut Context,
        session: &Session,
        chunk: &[u8],
    ) -> Result<(), CommandError> {
        let import = self.moves.import.as_mut().filter(|import| import.is_session(session.id));
        let import = import.ok_or("ERR no slot import is running on this connection")?;
        if let Err(failure) = import.receive(chunk) {
            self.fail_import(cx, failure);
        }
        self.moves.is_step_due = true;
        Ok(())
    }
}
