//! Durability worlds: production sentinels and servers with `durability: sync` or `sync-disk`, and clients that
//! never send WAIT. This file has the plan and the totals. `world/cluster/durability` runs such a world.

pub mod coverage;
pub mod draw;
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
