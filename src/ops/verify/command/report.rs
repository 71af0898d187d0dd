//! The output of `vedette verify`.

use super::repair::Repair;
use crate::client::output::summary::counted;
use crate::ops::verify::result::{GroupResult, KeyState, Method, ReplicaResult, Verdict};
use std::fmt::{self, Formatter};

const READS_NOTE: &str = "\
Stock servers, and servers that are sending a snapshot, cannot be compared at one offset,
so each key was read at its own time.
Pending stream entries were compared by count, and before Redis 7.0 expiry times only by presence.";

#[derive(serde::Serialize)]
pub(super) struct Report {
    pub name: String,
    pub result: Verdict,
    pub groups: Vec<GroupResult>,
    pub repairs: Vec<Repair>,
    pub warnings: Vec<String>,
    /// `None` if `--repair` was already given, or would be refused.
    #[serde(skip)]
    pub repair_command: Option<String>,
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        for Repair { before, saved_to } in &self.repairs {
            writeln!(f, "Resynchronized {}; its previous data is in {saved_to}", before.address)?;
            write_differences(f, before)?;
        }
        for group in &self.groups {
            writeln!(f, "{}: master {}", group.name, group.master)?;
            if group.replicas.is_empty() {
                writeln!(f, "  no replica to compare")?;
            }
            group.replicas.iter().try_for_each(|replica| write_replica(f, replica))?;
        }
        let replicas = || self.groups.iter().flat_map(|group| &group.replicas);
        if replicas().any(|replica| replica.method == Some(Method::Reads)) {
            writeln!(f, "{READS_NOTE}")?;
        }
        let name = &self.name;
        match self.result {
            Verdict::Identical => {
                writeln!(f, "Identical: compared {}.", counted(replicas().count(), "replica"))
            }
            Verdict::Unverified => writeln!(f, "Not verified: the comparison of {name} is incomplete."),
            Verdict::Different => match &self.repair_command {
                Some(command) => writeln!(f, "Different. If the master's data is right, run: {command}"),
                None if self.warnings.is_empty() => writeln!(f, "Still different after the repair."),
                None => writeln!(f, "Different. See the warnings above."),
            },
        }
    }
}

fn write_replica(f: &mut Formatter<'_>, replica: &ReplicaResult) -> fmt::Result {
    let verdict = match replica.result {
        Verdict::Identical => "identical",
        Verdict::Unverified => "not verified",
        Verdict::Different => "DIFFERENT",
    };
    write!(f, "  {}  {verdict}", replica.address)?;
    let keys = counted(replica.keys as usize, "key");
    match (replica.method, replica.offset) {
        (_, Some(offset)) if replica.result == Verdict::Different => {
            writeln!(f, " (the master has {keys} at offset {offset})")?
        }
        (_, Some(offset)) => writeln!(f, " ({keys} at offset {offset})")?,
        (Some(_), None) => writeln!(f, " ({keys} read)")?,
        (None, None) => writeln!(f)?,
    }
    replica.reason.iter().try_for_each(|reason| writeln!(f, "    {reason}"))?;
    write_differences(f, replica)
}

fn write_differences(f: &mut Formatter<'_>, replica: &ReplicaResult) -> fmt::Result {
    if replica.functions_differ {
        writeln!(f, "    different  function libraries")?;
    }
    for key in &replica.differences {
        let state = match key.state {
            KeyState::Different => "different",
            KeyState::Missing => "missing",
            KeyState::Extra => "extra",
        };
        let ellipsis = if key.key_truncated { "..." } else { "" };
        writeln!(f, "    {state:<9}  db {}  \"{}\"{ellipsis}", key.db, key.key)?;
    }
    if replica.more_differences && replica.result == Verdict::Different {
        writeln!(f, "    (this list is incomplete)")?;
    }
    Ok(())
}
