//! Durability worlds: production sentinels and servers with `durability: sync` or `sync-disk`, and clients that
//! never send WAIT. This file has the plan and the totals. `world/durability` runs such a world.
//!
//! The append-only file is in memory. The production code fills it, decides on rewrites and loads it; only the writer
//! thread and the files are simulated.
//!
//! Clients write, read, take locks and subscribe, without `WAIT`. Some keep using a server for as long as it claims to
//! be the master.
//!
//! At the end, every key must take a write and a read again. A search then decides for each key whether its whole
//! history is linearizable (I26 to I31). An error reply means that the command was not executed. A command without a
//! reply may have been executed, but only before the server closed its connection, or when a second failover brings
//! back the old master's data before the first has a full sync set. A message to a subscriber counts as an
//! acknowledgement. The checker's own tests compare it with an exhaustive search on 6,000 random histories. It does not
//! check that a transaction is atomic across keys.
//!
//! The check of a group's keys pauses when an exception of P12 applies, and resumes once the group has one master
//! again. `durability/coverage.rs` decides that from the injected faults. It ignores `+data-loss-risk`, so that the
//! sentinels cannot excuse a loss by reporting it.
//!
//! A sweep fails unless each exemption stays within its limit (`exemption_limits`), and it has checked more than three
//! quarters of the replies and two thirds of the failovers. Clients do not connect to a server that has lost its
//! directory until the sentinels have found it; the suite `durability` of `tests/lab` covers that case.
//!
//! | ID | Invariant |
//! |---|---|
//! | I26 | A synchronous group loses no acknowledged write. |
//! | I27 | A read on its master shows every write that was acknowledged before the read began. |
//! | I28 | No read returns a write that is lost afterwards. |
//! | I29 | No lock is acquired while another client holds it. |
//! | I30 | No subscriber gets a message about a write that is lost afterwards. |
//! | I31 | A command that gets an error reply is not executed. |

pub mod coverage;
pub mod draw;
mod exemption_limits;
pub mod history;
mod history_tests;
pub mod model;
pub mod planted;
pub mod requests;
mod search;
mod sweep;

use coverage::Reason;
use history::Invariant;
use std::collections::BTreeMap;
use std::fmt;
use vedette::base::model::{Durability, WhenDegraded};
use vedette::server::InjectedBugs;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DurabilityPlan {
    pub mode: Durability,
    pub when_degraded: WhenDegraded,
    /// The servers have an append-only file.
    pub append_only: bool,
    pub bugs: InjectedBugs,
}

impl DurabilityPlan {
    pub const OPTIONS: &[&str] = &["durability", "when-degraded", "append-only"];

    /// Reads one `NAME=VALUE` of a schedule's plan line.
    pub fn set(&mut self, name: &str, value: &str) -> Result<(), String> {
        let invalid = |expected: &str| format!("`{name}={value}`: {expected}");
        match name {
            "durability" => self.mode = value.parse().map_err(invalid)?,
            "when-degraded" => self.when_degraded = value.parse().map_err(invalid)?,
            "append-only" => self.append_only = value.parse().map_err(|_| invalid("true or false"))?,
            _ => return Err(format!("a plan has no `{name}`")),
        }
        Ok(())
    }
}

impl fmt::Display for DurabilityPlan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let DurabilityPlan { mode, when_degraded, append_only, .. } = self;
        write!(f, "durability={mode} when-degraded={when_degraded} append-only={append_only}")
    }
}

/// Totals that show whether a run tested what it was meant to test.
#[derive(Clone, Debug, Default)]
pub struct Counts {
    /// Operations with a reply other than an error.
    pub replied: u64,
    /// The part of `replied` that no exemption covered.
    pub checked: u64,
    pub refused: u64,
    pub unknown: u64,
    pub checked_messages: u64,
    pub opted_out_writes: u64,
    /// Changes of master, including switchovers.
    pub checked_failovers: u64,
    pub exempt_failovers: u64,
    pub checked_power_cuts: u64,
    pub degradations: u64,
    pub mode_changes: u64,
    pub exemptions: BTreeMap<Reason, u64>,
    /// For each invariant, the number of keys and checked periods that violate it.
    pub violations: BTreeMap<Invariant, u64>,
}

impl Counts {
    pub fn add(&mut self, other: &Counts) {
        self.replied += other.replied;
        self.checked += other.checked;
        self.refused += other.refused;
        self.unknown += other.unknown;
        self.checked_messages += other.checked_messages;
        self.opted_out_writes += other.opted_out_writes;
        self.checked_failovers += other.checked_failovers;
        self.exempt_failovers += other.exempt_failovers;
        self.checked_power_cuts += other.checked_power_cuts;
        self.degradations += other.degradations;
        self.mode_changes += other.mode_changes;
        for (reason, count) in &other.exemptions {
            *self.exemptions.entry(*reason).or_default() += count;
        }
        for (invariant, count) in &other.violations {
            *self.violations.entry(*invariant).or_default() += count;
        }
    }
}
