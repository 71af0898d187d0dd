//! `VEDETTE VERIFY`, as specified in `docs/internals/formats.md#verification-commands`.

use super::sink::ChecksumSink;
use super::{State, Verification, VerifyRun};
use crate::base::model::Address;
use crate::base::model::verify::{BUCKETS, LISTED_BUCKETS_MAX, Marker, parse_buckets};
use crate::base::resp::Writer;
use crate::base::stdx::time::Now;
use crate::data::commands::CommandError;
use crate::server::context::Context;
use crate::server::replication::Replicator;

/// What the engine must start for a command.
pub(crate) enum Request<'a> {
    Scan(Marker),
    /// The data and the offset stay until the master's snapshot has loaded, so a failover can still use them.
    FullSync {
        replid: &'a str,
    },
}

const PAGE_KEYS: usize = 256;

impl VerifyRun {
    fn result(&self) -> Result<&ChecksumSink, CommandError> {
        match &self.state {
            State::Done(sink) => Ok(sink),
            State::Scanning => Err("TRYAGAIN the scan is still running".into()),
            State::Failed(reason) => Err(CommandError::Text(format!("TRYAGAIN {reason}"))),
        }
    }
}

impl Verification {
    /// `args` follow `VEDETTE VERIFY`.
    pub(crate) fn command<'a>(
        &mut self,
        cx: &mut Context,
        replication: &mut Replicator,
        now: Now,
        is_paused: bool,
        args: &[&'a [u8]],
        out: &mut Writer<'_>,
    ) -> Result<Option<Request<'a>>, CommandError> {
        let args: Result<Vec<&str>, _> = args.iter().map(|word| std::str::from_utf8(word)).collect();
        let args = args.map_err(|_| CommandError::Syntax)?;
        let (verb, args) = args.split_first().ok_or(CommandError::Syntax)?;
        match (verb.to_ascii_uppercase().as_str(), args) {
            ("START", buckets) => {
                return Ok(Some(Request::Scan(self.send_marker(
                    cx,
                    replication,
                    now,
                    is_paused,
                    buckets,
                    out,
                )?)));
            }
            ("STATUS", [id]) => {
                let scanned = cx.keyspace.snapshot_written() as u64;
                let run = self.polled_run(now, id)?;
                let keys = if run.is_scanning() { scanned } else { run.result()?.keys };
                out.array(2);
                out.integer(i64::from(!run.is_scanning()));
                out.integer(keys as i64);
            }
            ("RESULT", [id]) => {
                let run = self.polled_run(now, id)?;
                let sink = run.result()?;
                out.array(4);
                out.integer(sink.keys as i64);
                out.integer(run.functions as i64);
                out.integer(i64::from(sink.is_list_truncated));
                out.bulk(&Vec::from_iter(sink.buckets.iter().flat_map(|sum| sum.to_le_bytes())));
            }
            ("KEYS", [id, from]) => {
                let from = from.parse().map_err(|_| CommandError::NotInteger)?;
                let page = self.polled_run(now, id)?.result()?.listed.iter().skip(from).take(PAGE_KEYS);
                out.array(page.len());
                for key in page {
                    out.array(4);
                    out.integer(key.db as i64);
                    out.bulk(&key.name);
                    out.integer(key.id as i64);
                    out.integer(key.checksum as i64);
                }
            }
            ("STOP", [id]) => {
                self.polled_run(now, id)?;
                self.end(&mut cx.keyspace);
                out.ok();
            }
            ("RESYNC", &[replid]) => return Ok(Some(Request::FullSync { replid })),
            _ => return Err(CommandError::Syntax),
        }
        Ok(None)
    }

    fn polled_run(&mut self, now: Now, id: &str) -> Result<&VerifyRun, CommandError> {
        let id: u64 = id.parse().map_err(|_| CommandError::NotInteger)?;
        let run = self.run.as_mut().filter(|run| run.id == id);
        let run = run.ok_or("TRYAGAIN this server has no scan with that id")?;
        run.polled_at = now.mono;
        Ok(run)
    }

    fn send_marker(
        &self,
        cx: &mut Context,
        replication: &mut Replicator,
        now: Now,
        is_paused: bool,
        buckets: &[&str],
        out: &mut Writer<'_>,
    ) -> Result<Marker, CommandError> {
        let listed = parse_buckets(buckets.iter().copied()).ok_or_else(|| {
            CommandError::Text(format!(
                "ERR expected at most {LISTED_BUCKETS_MAX} bucket numbers below {BUCKETS}"
            ))
        })?;
        if !replication.is_master() || !replication.stream().is_active() {
            return Err("TRYAGAIN this server is not a master with replicas".into());
        }
        if is_paused {
            return Err("TRYAGAIN writes are paused".into());
        }
        if self.run.is_some() {
            return Err("TRYAGAIN another verification is running".into());
        }
        if cx.keyspace.is_snapshot_running() {
            return Err("TRYAGAIN a snapshot is being written".into());
        }
        let marker = Marker { id: cx.rng.u64(..) >> 1, now_ms: now.wall.as_millis(), listed };
        // Every Redis, Valkey and Vedette replica ignores a PING with one argument, and keeps it out of its AOF.
        replication.feed_control(&[b"PING", marker.to_string().as_bytes()]);
        out.array(2);
        out.integer(marker.id as i64);
        out.integer(replication.stream().offset() as i64);
        Ok(marker)
    }
}

/// The master for [`Request::FullSync`], and whether it is a stock server.
pub(crate) fn full_sync_source(
    replication: &Replicator,
    replid: &str,
    is_script_busy: bool,
) -> Result<(Address, bool), CommandError> {
    let is_current = replication.stream().replid().as_str() == replid && !is_script_busy;
    let upstream = replication.upstream().filter(|_| is_current);
    let upstream =
        upstream.ok_or("TRYAGAIN this server does not follow a master with that replication ID")?;
    Ok((upstream.master.clone(), upstream.stock))
}
