//! The FAILOVER command, on both master and replica. An unsupervised master pauses writes, waits for a
//! replica to catch up, promotes it with `PSYNC ... FAILOVER`, and becomes its replica.
//!
//! Only a fully caught-up replica is promoted, unless FORCE is given and the timeout expires. On any failure
//! before the promotion, this server is master again and writes resume. Supervised servers fail over through
//! their sentinels instead.

use super::handshake::Fault;
use super::{Replicator, Role, replicas::Replicas};
use crate::base::model::{Address, Offset};
use crate::base::resp::RedisError;
use crate::base::resp::command::prelude::*;
use crate::base::session::pause::PauseReason;
use crate::base::stdx::number::parse_i64;
use crate::base::stdx::time::{Duration, Instant, Now};
use crate::data::commands::CommandError;
use crate::server::Level;
use crate::server::context::Context;

type Done = Result<(), CommandError>;

/// Effectively unlimited: writes stay paused until the failover ends.
const PAUSE_MAX: Duration = Duration::from_secs(24 * 3600);
/// Interval of the catch-up check, which also runs on each acknowledgement.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The error that a master returns for `PSYNC ... FAILOVER`.
const IS_MASTER: &str = "PSYNC FAILOVER can't be sent to a master";

#[derive(Debug, Default)]
pub(crate) struct Failover(Option<Running>);

pub(crate) enum FailoverStep {
    Wait,
    Follow(Address),
    TimedOut,
}

#[derive(Debug)]
struct Running {
    /// `None` selects the first replica to catch up.
    target: Option<Address>,
    deadline: Option<Instant>,
    force: bool,
    /// The target was asked to take over. Until then, this server waits for it to catch up.
    is_promoting: bool,
}

impl Failover {
    pub(crate) fn is_running(&self) -> bool {
        self.0.is_some()
    }

    /// Whether the link's next PSYNC carries the FAILOVER option.
    pub(crate) fn is_handing(&self) -> bool {
        self.0.as_ref().is_some_and(|running| running.is_promoting)
    }

    /// The state as shown in INFO.
    pub(crate) fn state(&self) -> &'static str {
        match &self.0 {
            None => "no-failover",
            Some(running) if running.is_promoting => "failover-in-progress",
            Some(_) => "waiting-for-sync",
        }
    }

    pub(crate) fn next_wakeup(&self, now: Instant) -> Option<Instant> {
        let running = self.0.as_ref().filter(|running| !running.is_promoting)?;
        Some(running.deadline.map_or(now + POLL_INTERVAL, |deadline| deadline.min(now + POLL_INTERVAL)))
    }
}

impl Running {
    fn parse(args: &[&[u8]], now: Instant) -> Result<Running, CommandError> {
        let (mut target, mut deadline, mut force) = (None, None, false);
        let mut rest = args;
        loop {
            rest = match rest {
                [] => break,
                [word, ms, rest @ ..] if is(word, "timeout") && deadline.is_none() => {
                    let ms = parse_i64(ms).ok_or(CommandError::NotInteger)?;
                    let ms = u64::try_from(ms).ok().filter(|&ms| ms > 0);
                    let ms = ms.ok_or("ERR FAILOVER timeout must be greater than 0")?;
                    deadline = Some(now + Duration::from_millis(ms));
                    rest
                }
                [word, host, port, rest @ ..] if is(word, "to") && target.is_none() => {
                    let port = parse_i64(port).ok_or(CommandError::NotInteger)?;
                    let host = String::from_utf8_lossy(host).into_owned();
                    // An out-of-range port becomes 0, which matches no replica.
                    target = Some(Address::new(host, u16::try_from(port).unwrap_or(0)));
                    rest
                }
                [word, rest @ ..] if is(word, "force") && !force => {
                    force = true;
                    rest
                }
                _ => return Err(CommandError::Syntax),
            };
        }
        Ok(Running { target, deadline, force, is_promoting: false })
    }

    fn check(&self, replicas: &Replicas) -> Done {
        if replicas.attached().next().is_none() {
            return Err("ERR FAILOVER requires connected replicas.".into());
        }
        if self.force && (self.deadline.is_none() || self.target.is_none()) {
            return Err(
                "ERR FAILOVER with force option requires both a timeout and target HOST and IP.".into()
            );
        }
        let Some(target) = &self.target else { return Ok(()) };
        let replica = replicas.attached().find(|replica| replica.address == *target);
        let replica = replica.ok_or("ERR FAILOVER target HOST and PORT is not a replica.")?;
        if replica.is_online() { Ok(()) } else { Err("ERR FAILOVER target replica is not online.".into()) }
    }

    /// Returns an eligible replica that has acknowledged the whole stream.
    fn caught_up(&self, replicas: &Replicas, offset: Offset) -> Option<Address> {
        let wanted = |address: &Address| self.target.as_ref().is_none_or(|target| target == address);
        let mut ready =
            replicas.online().filter(|replica| replica.acked == offset && wanted(&replica.address));
        ready.next().map(|replica| replica.address.clone())
    }
}

fn is(word: &[u8], name: &str) -> bool {
    word.eq_ignore_ascii_case(name.as_bytes())
}

impl Replicator {
    /// Starts a failover, or returns true for a valid FAILOVER ABORT.
    pub(crate) fn failover_command(
        &mut self,
        cx: &mut Context,
        now: Now,
        argv: &[&[u8]],
    ) -> Result<bool, CommandError> {
        let supervision = &self.supervision;
        if supervision.is_supervised() {
            return Err(CommandError::Text(format!(
                "ERR this server is supervised (group '{}'): ask its sentinels, with SENTINEL FAILOVER or vedette failover. {}",
                supervision.group,
                supervision.release_hint()
            )));
        }
        if let [_, word] = argv
            && is(word, "abort")
        {
            if !self.failover.is_running() {
                return Err("ERR No failover in progress.".into());
            }
            return Ok(true);
        }
        let running = Running::parse(&argv[1..], now.mono)?;
        if self.failover.is_running() {
            return Err("ERR FAILOVER already in progress.".into());
        }
        if self.is_replica() {
            return Err("ERR FAILOVER is not valid when server is a replica.".into());
        }
        running.check(&self.replicas)?;
        cx.hub.pause_writes(PauseReason::Failover, now.mono + PAUSE_MAX);
        self.failover = Failover(Some(running));
        // This GETACK is the last addition to the stream until the failover ends.
        self.want_acknowledgements();
        cx.log(Level::Warning, "failover: writes are paused until a replica has caught up");
        Ok(false)
    }

    /// Checks whether a replica has caught up or the timeout has expired.
    pub(crate) fn tick_failover(&mut self, cx: &mut Context, now: Now) -> FailoverStep {
        let Some(running) = self.failover.0.as_mut().filter(|running| !running.is_promoting) else {
            return FailoverStep::Wait;
        };
        let offset = self.stream.offset();
        let late = running.deadline.is_some_and(|deadline| now.mono >= deadline);
        let target = match running.caught_up(&self.replicas, offset) {
            Some(target) => target,
            None if !late => return FailoverStep::Wait,
            None => match running.target.clone().filter(|_| running.force) {
                Some(target) => {
                    cx.log(Level::Warning, "failover: timeout expired, forcing the failover");
                    target
                }
                None => return FailoverStep::TimedOut,
            },
        };
        if let Some(running) = &mut self.failover.0 {
            running.is_promoting = true;
        }
        cx.log(Level::Warning, format!("failover: asking {target} to take over at offset {offset}"));
        FailoverStep::Follow(target)
    }

    /// Returns whether this server had already given up the master role.
    pub(crate) fn drop_failover(&mut self, cx: &mut Context, why: &str) -> bool {
        cx.log(Level::Warning, format!("failover aborted: {why}"));
        self.failover.0.take().is_some_and(|running| running.is_promoting)
    }

    /// Cancels a `FAILOVER` that began before supervision, because only sentinels may change the role now.
    pub(crate) fn cancel_failover(&mut self, cx: &mut Context) {
        if self.failover.0.take().is_some() {
            cx.log(Level::Warning, "FAILOVER is cancelled: this server is supervised now");
            cx.hub.unpause(PauseReason::Failover);
        }
    }

    /// Ends a FAILOVER once the link to the new master is up, or this server no longer controls its role.
    pub(crate) fn end_failover(&mut self, cx: &mut Context) {
        if self.failover.0.take().is_some() {
            cx.log(Level::Warning, "failover: finished, this server is now a replica");
            cx.hub.unpause(PauseReason::Failover);
        }
    }

    /// Handles a failed handshake with the master. Returns whether a FAILOVER must be aborted.
    pub(crate) fn handshake_failed(&mut self, cx: &mut Context, generation: u64, fault: &Fault) -> bool {
        if let Ok(upstream) = self.current(generation) {
            upstream.should_announce = match fault {
                Fault::Psync(reply) => RedisError::of(reply) == RedisError::NoMasterLink,
                // A stock server shows no epoch, and cannot list a replica that does not sync.
                Fault::Epoch { shown, .. } => shown.is_some(),
                _ => false,
            };
        }
        let is_handing = self.generation == generation && self.failover.is_handing();
        // The target already took over, and only its reply was lost.
        if is_handing && matches!(fault, Fault::Psync(why) if why.contains(IS_MASTER)) {
            self.end_failover(cx);
            return false;
        }
        is_handing
    }

    /// PSYNC replid offset FAILOVER: the master asks this replica to take over.
    pub(crate) fn accept_failover(&mut self, cx: &mut Context, replid: &str) -> Done {
        if matches!(self.role, Role::Master) {
            return Err(CommandError::Text(format!("ERR {IS_MASTER}.")));
        }
        if self.supervision.is_supervised() {
            return Err("ERR this server is supervised and refuses PSYNC FAILOVER: ask its sentinels, with SENTINEL FAILOVER or vedette failover".into());
        }
        if replid != self.stream.replid().as_str() || !self.synced {
            return Err("ERR PSYNC FAILOVER replid must match my replid.".into());
        }
        cx.log(Level::Warning, "failover: this replica was asked to take over by its master");
        Ok(())
    }
}

#[rustfmt::skip]
pub(crate) const FAILOVER: Command =
    Command::new("failover", AtLeast(1), ADMIN | NO_SCRIPT | STALE | NO_MULTI,
        "Starts a coordinated failover to a replica.")
        .report_without(NO_MULTI)
        .docs(DocGroup::Server, "6.2.0", "O(1)")
        .args("[TO=target(host port:int [FORCE])] [ABORT] [TIMEOUT=milliseconds:int]");
