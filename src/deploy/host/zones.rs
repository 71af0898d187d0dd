//! The zone of a new host, and whether it is a witness.

use super::fleet::State;
use super::placement::Server;
use super::source::Source;
use crate::client::Failure;
use crate::client::fleet::list;
use crate::client::progress::warn;
use crate::deploy::init::host::Host;
use crate::deploy::init::spread::has_majority_zone;
use crate::deploy::init::topology::parse_zone;

#[derive(clap::Args, Debug)]
pub(super) struct Role {
    /// Zone of the new host; a replacement defaults to that of the old host
    #[arg(long, value_parser = parse_zone)]
    pub(super) zone: Option<String>,
    /// Run only a sentinel, and store no data; the default for the replacement of a witness
    #[arg(long)]
    pub(super) witness: bool,
    #[arg(skip)]
    pub(super) is_zone_inherited: bool,
}

impl Role {
    /// Completes the flags from the host that is replaced. `files` are that host's, if they are available.
    pub(super) fn inheriting(
        &self,
        state: &State,
        old: &Host,
        files: Option<&Source>,
    ) -> Result<Role, Failure> {
        let has_servers = !state.servers_on(old.as_str()).is_empty();
        if self.witness && has_servers {
            return Err(Failure::usage(format!(
                "{old} has data servers, which a witness cannot take over; omit --witness, or use `vedette host \
                 add` and `vedette host remove`"
            )));
        }
        let reported = state.sentinel_on(old).and_then(|peer| state.zone_of(peer));
        let old_zone = reported.map(str::to_owned).or_else(|| files?.zone());
        if let (Some(from), Some(to)) = (&old_zone, &self.zone)
            && !state.is_same_site(Some(from), Some(to))
        {
            return Err(Failure::usage(format!(
                "{old} is in the zone {from}, and {to} belongs to the other site; use --zone {from}, or `vedette \
                 host add` and `vedette host remove`"
            )));
        }
        // The sentinels forget lost servers, so only the files show that a host never had any.
        let was_witness = !has_servers && files.is_some_and(Source::has_only_sentinel);
        Ok(Role {
            zone: self.zone.clone().or(old_zone),
            witness: self.witness || was_witness,
            is_zone_inherited: self.zone.is_none(),
        })
    }

    /// Without a zone, a host in the standby's region would count as part of the main site, and slow its writes.
    pub(super) fn require_zone(&self, state: &State, host: &Host) -> Result<(), Failure> {
        let zones = state.zones();
        if self.zone.is_some() || zones.is_empty() {
            return Ok(());
        }
        let remedy = format!("add --zone ZONE (zones so far: {})", list(zones.into_iter()));
        if state.standby_zone.is_some() {
            return Err(Failure::usage(format!(
                "{host} needs a zone, as the other hosts have one; {remedy}"
            )));
        }
        warn(&format!("{host} gets no zone, although the other hosts have one; to give it one, {remedy}"));
        Ok(())
    }
}

/// What the operator should know before installing a host in `zone`.
pub(super) fn warnings(state: &State, zone: &str, old: Option<&Host>, added: &[Server]) -> Vec<String> {
    let mut warnings = Vec::new();
    let known = state.zones();
    if !known.is_empty() && !known.contains(zone) {
        warnings.push(format!(
            "{zone} is a new zone (zones so far: {}). If that is a mistake, repeat the command with another --zone.",
            list(known.into_iter())
        ));
    }
    let unbalanced = added.iter().filter(|Server { group, .. }| {
        let site = state.servers_in_site(group, Some(zone));
        let before = Vec::from_iter(site.iter().map(|server| server.zone.as_deref()));
        let remaining =
            site.iter().filter(|server| old.is_none_or(|old| old.as_str() != server.address.host));
        let after = Vec::from_iter(remaining.map(|server| server.zone.as_deref()).chain([Some(zone)]));
        !before.is_empty() && !has_majority_zone(&before) && has_majority_zone(&after)
    });
    let names = Vec::from_iter(unbalanced.map(|server| server.group.name.as_str()));
    if !names.is_empty() {
        warnings.push(format!(
            "The zone {zone} will have most servers of {}, so its loss can block a failover.\nAlso add a host in \
             another zone, and then run: vedette explain --lose {zone}",
            list(names.into_iter())
        ));
    }
    warnings
}
