//! A server obeys one fleet of sentinels while that fleet is alive (guarantee P1).
//!
//! Each sentinel names its fleet on its connection, and renews a claim while it has a majority. The claim ends
//! when it expires or its connection closes. Nothing is stored, so reinstalled sentinels take over by themselves.
//! A connection that names no fleet, such as that of an operator, is always obeyed.

use super::Supervisor;
use crate::base::model::GroupId;
use crate::base::model::lease::FLEET_CLAIM;
use crate::base::session::{Session, SessionId};
use crate::base::stdx::time::{Duration, Instant};
use crate::data::commands::CommandError;
use crate::server::Level;
use crate::server::context::Context;
use crate::server::replication::Replicator;
use crate::server::supervision::state::identity::is_valid_name;
use crate::server::supervision::state::options::split_option;
use std::collections::BTreeMap;

/// Limits how long sentinels that vanished without closing their connections block their successors.
const CLAIM_MAX: Duration = Duration::from_secs(600);

#[derive(Debug)]
struct Claim {
    fleet: String,
    until: Instant,
}

/// Invariant: all unexpired claims are of one fleet.
#[derive(Debug, Default)]
pub(crate) struct FleetClaims {
    sessions: BTreeMap<SessionId, Claim>,
    has_seen_fleet: bool,
}

impl FleetClaims {
    /// The fleet that the server obeys now.
    pub(crate) fn owner(&self, now: Instant) -> Option<&str> {
        self.sessions.values().find(|claim| now < claim.until).map(|claim| claim.fleet.as_str())
    }

    pub(crate) fn forget(&mut self, session: SessionId) {
        self.sessions.remove(&session);
    }

    /// Refuses an order of another fleet than the owner. Any other order renews its fleet's claim.
    pub(crate) fn admit_order(&mut self, now: Instant, session: SessionId) -> Result<(), CommandError> {
        self.renew(now, session, FLEET_CLAIM)
    }

    /// Like `admit_order`, without a renewal. Sentinels send slot maps even for a group that they leave alone.
    pub(crate) fn check_order(&mut self, now: Instant, session: SessionId) -> Result<(), CommandError> {
        self.renew(now, session, Duration::ZERO)
    }

    pub(super) fn expire_all(&mut self) {
        self.sessions.values_mut().for_each(|claim| claim.until = Instant::ZERO);
    }

    fn identify(&mut self, session: SessionId, fleet: &str) {
        self.has_seen_fleet = true;
        if self.sessions.get(&session).is_none_or(|claim| claim.fleet != fleet) {
            self.sessions.insert(session, Claim { fleet: fleet.to_owned(), until: Instant::ZERO });
        }
    }

    fn renew(&mut self, now: Instant, session: SessionId, ttl: Duration) -> Result<(), CommandError> {
        if let Some((owner, claim)) = self.owner(now).zip(self.sessions.get(&session))
            && owner != claim.fleet
        {
            return Err(CommandError::Text(format!(
                "WRONGFLEET this server obeys the fleet {owner}; stop that fleet, or send VEDETTE TAKEOVER"
            )));
        }
        if let Some(claim) = self.sessions.get_mut(&session) {
            claim.until = claim.until.max(now + ttl);
        }
        Ok(())
    }

    fn take_over(&mut self, now: Instant, fleet: &str) -> Result<(), CommandError> {
        if !self.sessions.values().any(|claim| claim.fleet == fleet) {
            return Err(
                "ERR no sentinel of that fleet is connected; monitor the group there first, and use the \
                        cluster_id of its vedette status --json"
                    .into(),
            );
        }
        for claim in self.sessions.values_mut() {
            claim.until = if claim.fleet == fleet { now + FLEET_CLAIM } else { Instant::ZERO };
        }
        Ok(())
    }
}

/// Whether this VEDETTE request is FLEET or TAKEOVER, which take no epoch.
pub(super) fn is_fleet_command(argv: &[&[u8]]) -> bool {
    argv[1].eq_ignore_ascii_case(b"FLEET") || argv[1].eq_ignore_ascii_case(b"TAKEOVER")
}

impl Supervisor {
    /// The connections on which a sentinel has named its fleet.
    pub(crate) fn fleet_sessions(&self) -> impl Iterator<Item = SessionId> {
        self.fleets.sessions.keys().copied()
    }

    /// Whether there has been such a connection since the start.
    pub(crate) fn has_seen_fleet(&self) -> bool {
        self.fleets.has_seen_fleet
    }

    /// `VEDETTE FLEET <group> <fleet> <ttl-ms> [GROUPID <id>]` and `VEDETTE TAKEOVER <group> <fleet>`.
    pub(super) fn fleet_command(
        &mut self,
        cx: &mut Context,
        replication: &Replicator,
        session: &Session,
        now: Instant,
        argv: &[&[u8]],
    ) -> Result<(), CommandError> {
        let (argv, group_id) = split_option(argv, b"GROUPID");
        let (group, fleet, ttl) = match (argv[1].eq_ignore_ascii_case(b"FLEET"), &argv[2..]) {
            (true, [group, fleet, ttl]) => (group, fleet, Some(ttl)),
            (false, [group, fleet]) => (group, fleet, None),
            _ => return Err(CommandError::Arity("vedette".into())),
        };
        let (group, fleet) = (String::from_utf8_lossy(group), String::from_utf8_lossy(fleet));
        if !is_valid_name(&fleet) {
            return Err("ERR fleet id must be 1 to 128 printable characters without spaces".into());
        }
        let Some(ttl) = ttl else {
            // An operator knows the group by its name only.
            self.check_identity(replication, &group, replication.supervision().group_id.as_ref())?;
            self.fleets.take_over(now, &fleet)?;
            cx.log(Level::Warning, format!("taken over by the fleet {fleet}"));
            return Ok(());
        };
        let ttl_ms: u64 = String::from_utf8_lossy(ttl).parse().map_err(|_| CommandError::NotInteger)?;
        self.fleets.identify(session.id, &fleet);
        // Sentinels also watch unsupervised servers that turn out not to be theirs.
        if ttl_ms == 0 || !replication.is_supervised() {
            return Ok(());
        }
        self.check_identity(replication, &group, group_id.and_then(GroupId::parse).as_ref())?;
        self.fleets.renew(now, session.id, Duration::from_millis(ttl_ms).min(CLAIM_MAX))
    }
}
