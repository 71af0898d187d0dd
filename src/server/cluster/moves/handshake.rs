//! The `REPLCONF` requests that a source sends to its target.

use super::import::Import;
use super::protocol::{Failure, IMPORT, IMPORT_DATA, Response, STORED_LAYOUT};
use crate::commands::CommandError;
use crate::resp::Writer;
use crate::server::{Level, Server};
use crate::session::Session;
use crate::stdx::number::parse_i64;
use crate::stdx::time::Now;

impl Server {
    /// Handles a `REPLCONF` request that belongs to a slot move. Returns `None` for any other.
    pub(crate) fn import_request(
        &mut self,
        session: &Session,
        now: Now,
        argv: &[&[u8]],
        out: &mut Writer<'_>,
    ) -> Option<Result<(), CommandError>> {
        let (option, args) = argv[1..].split_first()?;
        if let [_, cluster] = args
            && option.eq_ignore_ascii_case(STORED_LAYOUT.as_bytes())
        {
            let stored =
                self.cluster.stored_map.as_ref().filter(|(id, _)| id.as_str().as_bytes() == *cluster);
            out.integer(stored.map_or(-1, |(_, layout)| i64::try_from(*layout).unwrap_or(i64::MAX)));
            return Some(Ok(()));
        }
        let is_data = option.eq_ignore_ascii_case(IMPORT_DATA.as_bytes());
        if !self.cx.config.cluster.enabled || !(is_data || option.eq_ignore_ascii_case(IMPORT.as_bytes())) {
            return None;
        }
        Some(match args {
            _ if self.propagation.in_exec => Err("ERR slots cannot be imported inside a transaction".into()),
            [chunk] if is_data => self.receive_import_data(session, chunk),
            [cluster, attempt, keys, bytes] if !is_data => {
                let number = |arg: &[u8]| parse_i64(arg).and_then(|number| u64::try_from(number).ok());
                match (number(attempt), number(keys), number(bytes)) {
                    (Some(attempt), Some(keys), Some(bytes)) => {
                        self.begin_import(session, now, cluster, attempt, (keys, bytes)).write(out);
                        Ok(())
                    }
                    _ => Err(CommandError::NotInteger),
                }
            }
            _ => Err(CommandError::Syntax),
        })
    }

    fn begin_import(
        &mut self,
        session: &Session,
        now: Now,
        cluster: &[u8],
        number: u64,
        (keys, bytes): (u64, u64),
    ) -> Response {
        let failed = |reason: &str| Response::Failed(Failure::transient(reason));
        let Some(topology) = self.master_topology() else {
            return Response::TryAgain("a slot map that names it as master".to_owned());
        };
        let (map, own_name) = (topology.map(), topology.own_shard().map(|shard| &shard.name));
        if cluster != map.id.to_string().as_bytes() {
            return failed("the target belongs to another cluster");
        }
        let listed = topology.own_move().filter(|listed| listed.attempt == number);
        let Some(attempt) = listed.filter(|listed| Some(&listed.target) == own_name).cloned() else {
            return match map.version.revision < number {
                true => Response::TryAgain("the slot map that lists this attempt".to_owned()),
                false => failed("the target's slot map does not list this attempt"),
            };
        };
        if self.cluster.moves.import.is_some() {
            return failed("the target has already accepted this attempt once");
        }
        let cluster_id = map.id.clone();
        if let Some(obstacle) = self.import_obstacle(now) {
            return Response::TryAgain(obstacle.to_owned());
        }
        self.delete_imported_keys(now, &attempt.slots);
        if keys > 0
            && let Err(failure) = self.check_import_memory(bytes, 0)
        {
            if self.holds_deleted_keys() {
                return Response::TryAgain("deleted keys to be freed".to_owned());
            }
            self.cx.log(
                Level::Warning,
                format!("slot move attempt {number}: import refused: {}", failure.reason),
            );
            return Response::Failed(failure);
        }
        let (slots, source) = (&attempt.slots, &attempt.source);
        let line =
            format!("slot move attempt {number}: importing slots {slots} ({keys} keys) from shard {source}");
        self.cx.log(Level::Info, line);
        self.cluster.moves.import = Some(Box::new(Import::new(cluster_id, attempt, session, keys > 0)));
        Response::Accepted
    }

    /// Writes no reply. Progress is reported when the bytes have been applied.
    fn receive_import_data(&mut self, session: &Session, chunk: &[u8]) -> Result<(), CommandError> {
        let import = self.cluster.moves.import.as_mut().filter(|import| import.is_session(session.id));
        let import = import.ok_or("ERR no slot import is running on this connection")?;
        if let Err(failure) = import.receive(chunk) {
            self.fail_import(failure);
        }
        self.cluster.moves.is_step_due = true;
        Ok(())
    }
}
