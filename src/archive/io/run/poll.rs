//! Polls the replication state of one server.

use super::shard::Event;
use super::shared::{ErrorSlot, Shared, Stop};
use crate::archive::format::CLOCK_SKEW_MS;
use crate::archive::record::ServerState;
use crate::base::model::timestamp::TIMESTAMPS_OPTION;
use crate::base::model::{Address, ReplId};
use crate::client::data::connection::{Connection, RequestError};
use crate::io::net::clock;
use std::sync::Arc;
use std::sync::mpsc::SyncSender;
use std::time::{Duration, Instant};

const INTERVAL: Duration = Duration::from_millis(100);
/// A refused login is repeated less often, because servers log it.
const REFUSED_INTERVAL: Duration = Duration::from_secs(2);
const CLOCK_CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// A slower answer does not tell when the server had its offset.
const ROUND_TRIP_MAX: Duration = Duration::from_millis(700);

pub(super) fn run(shared: &Arc<Shared>, address: &Address, events: &SyncSender<Event>, stop: &Stop) {
    let (errors, clock_errors) = (ErrorSlot::new(shared), ErrorSlot::new(shared));
    let mut next_clock_check = Instant::now();
    let mut probe: Option<Probe> = None;
    while !stop.is_set() {
        let began = Instant::now();
        let result = probe.take().map_or_else(|| Probe::open(shared, address), Ok).and_then(|mut open| {
            let state = open.state()?;
            if !state.is_master || !state.has_timestamps {
                clock_errors.clear();
            } else if began >= next_clock_check {
                next_clock_check = began + CLOCK_CHECK_INTERVAL;
                let master_ms = open.connection.info_section("server")?.number("server_time_usec") / 1000;
                clock_errors.check(check_clock(address, master_ms, clock::now().wall.as_millis()));
            }
            probe = Some(open);
            Ok(state)
        });
        // The sentinels report a server that is down.
        let refusal = result.as_ref().err().filter(|error| error.is_permanent);
        let pause = errors.check(refusal.map_or(Ok(INTERVAL), Err)).unwrap_or(REFUSED_INTERVAL);
        if result.is_err() || began.elapsed() <= ROUND_TRIP_MAX {
            let _ = events.send(Event::Polled(clock::now(), address.clone(), result.map_err(String::from)));
        }
        std::thread::sleep(pause);
    }
}

/// The times in the archive are those of the master.
fn check_clock(address: &Address, master_ms: u64, own_ms: u64) -> Result<(), String> {
    if master_ms.abs_diff(own_ms) <= CLOCK_SKEW_MS {
        return Ok(());
    }
    Err(format!(
        "the clocks of the master {address} and this archiver differ by over 5 minutes, so --at may restore another \
         moment than you ask for; correct them"
    ))
}

/// A connection to one process. It must be dropped after an error, because a reconnect may reach another.
pub(super) struct Probe {
    pub(super) connection: Connection,
    run_id: String,
    /// A bundled server writes timestamps and tells an archiver from a replica.
    is_bundled: bool,
}

impl Probe {
    pub(super) fn open(shared: &Shared, address: &Address) -> Result<Self, RequestError> {
        let mut connection = Connection::new(address, &shared.access());
        let info = connection.info()?;
        let request = ["REPLCONF", TIMESTAMPS_OPTION, "1"];
        let is_bundled = !info.text("vedette_version").is_empty();
        if is_bundled && let Some(error) = connection.exchange(&request)?.error() {
            return Err(connection.refusal(&request, error));
        }
        Ok(Probe { connection, run_id: info.text("run_id").to_owned(), is_bundled })
    }

    pub(super) fn state(&mut self) -> Result<ServerState, RequestError> {
        let is_stopping = !self.is_bundled
            && !self.connection.info_section("server")?.text("shutdown_in_milliseconds").is_empty();
        let info = self.connection.info_section("replication")?;
        let replication = info.replication();
        // A stock master counts every reader of its stream for min-replicas-to-write, and waits for it at shutdown.
        let would_count = !self.is_bundled && !info.text("min_slaves_good_slaves").is_empty();
        let replid = ReplId::parse(&replication.replid)
            .ok_or_else(|| format!("{} reports no replication ID", self.connection.address))?;
        // INFO counts these two offsets from 1.
        let offset = |field| info.number(field).checked_sub(1);
        Ok(ServerState {
            run_id: self.run_id.clone(),
            is_master: replication.is_master,
            replid,
            parent: ReplId::parse(info.text("master_replid2")).zip(offset("second_repl_offset")),
            offset: replication.master_offset,
            backlog_start: offset("repl_backlog_first_byte_offset"),
            backlog_size: info.number("repl_backlog_size"),
            can_serve: match replication.is_master {
                true => !would_count && !is_stopping,
                false => replication.is_link_up,
            },
            has_timestamps: self.is_bundled,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_master_whose_clock_is_ahead_or_behind_is_an_error() {
        let is_accepted = |master_ms| check_clock(&Address::new("master", 1), master_ms, 10_000_000).is_ok();
        assert_eq!([2_800_000, 9_900_000, 17_200_000].map(is_accepted), [false, true, false]);
    }
}
