//! INFO of a sentinel: the sections of Redis Sentinel, then `# Raft`.

use super::facts::{ApiSnapshot, GroupFacts};
use super::process;
use crate::base::model::durability_status::DurabilityStatus;
use crate::base::model::info::InfoWriter;
use crate::base::model::named::Name;

/// Clients check this for feature support. It is the compatible Redis version, not the Vedette release.
pub(crate) const REDIS_VERSION: &str = "7.2.0";

type Section = (&'static str, fn(&ApiSnapshot, &mut InfoWriter));

const SECTIONS: &[Section] = &[
    ("server", process::server),
    ("clients", process::clients),
    ("stats", process::stats),
    ("cpu", process::cpu),
    ("sentinel", sentinel),
    ("raft", raft),
];

/// Renders the requested sections in standard order. No argument, `all`, `default` and `everything` select
/// all sections.
pub(crate) fn text(facts: &ApiSnapshot, wanted: &[&[u8]]) -> String {
    let requested = |name: &str| wanted.iter().any(|word| word.eq_ignore_ascii_case(name.as_bytes()));
    let all = wanted.is_empty() || ["all", "default", "everything"].into_iter().any(requested);
    let mut info = InfoWriter::default();
    for (name, write) in SECTIONS {
        if all || requested(name) {
            write(facts, &mut info);
        }
    }
    info.finish()
}

fn sentinel(facts: &ApiSnapshot, info: &mut InfoWriter) {
    info.section("Sentinel")
        .field("sentinel_masters", facts.groups.len())
        // The clock is monotonic, so there is no TILT mode.
        .field("sentinel_tilt", 0)
        .field("sentinel_tilt_since_seconds", -1)
        .field("sentinel_total_tilt", 0)
        .field("sentinel_running_scripts", facts.scripts.iter().filter(|script| script.running()).count())
        .field("sentinel_scripts_queue_length", facts.scripts.len())
        .field("sentinel_simulate_failure_flags", facts.simulated_failures);
    for (index, group) in facts.groups.iter().enumerate() {
        info.field(
            &format!("master{index}"),
            format!(
                "name={},status={},address={},slaves={},sentinels={}",
                group.name,
                if facts.fresh { status(group) } else { "no-majority" },
                group.master.address,
                group.replicas.len(),
                facts.voters()
            ),
        );
    }
}

fn status(group: &GroupFacts) -> &'static str {
    if group.master.o_down_ms.is_some() {
        "odown"
    } else if group.master.s_down_ms.is_some() {
        "sdown"
    } else {
        "ok"
    }
}

fn raft(facts: &ApiSnapshot, info: &mut InfoWriter) {
    let leader = facts.raft_leader.map_or_else(|| "none".to_owned(), |id| id.to_string());
    info.section("Raft")
        .field("raft_node", facts.node)
        .field("raft_role", facts.raft_role)
        .field("raft_term", facts.raft_term)
        .field("raft_leader", leader)
        .field("raft_applied", facts.raft_applied)
        .field("raft_voters", facts.voters())
        .field("raft_voters_usable", facts.usable())
        .field("vedette_fresh", if facts.fresh { "yes" } else { "no" });
    for (index, group) in facts.groups.iter().enumerate() {
        info.field(
            &format!("vedette_group{index}"),
            format!(
                "name={},mode={},epoch={},situation={},in_sync={}{}",
                group.name,
                group.mode.name(),
                group.epoch,
                group.situation.replace([',', '\r', '\n'], " "),
                group.in_sync.len(),
                durability(&group.durability)
            ),
        );
    }
}

/// The end of a `vedette_group` line. The reason for a refusal is omitted, because it may contain commas.
fn durability(status: &DurabilityStatus) -> String {
    if status.is_async() {
        return String::new();
    }
    let latency = status.commit_latency.map_or(String::new(), |latency| {
        format!(",commit_p50_usec={},commit_p99_usec={}", latency.p50_us, latency.p99_us)
    });
    format!(
        ",durability={},durability_wanted={},when_degraded={},degraded={},degraded_since_ms={},\
         degraded_total_ms={}{latency}",
        status.mode,
        status.wanted,
        status.when_degraded,
        if status.degraded { "yes" } else { "no" },
        status.degraded_since_ms.unwrap_or(0),
        status.degraded_total_ms
    )
}
