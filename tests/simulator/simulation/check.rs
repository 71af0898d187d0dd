//! Every check of the simulator, and its class. A world can only fail with a [`Violation`], which needs a row here.
//!
//! The files that implement the checks define them in full.

use std::fmt;
use std::ops::Deref;
use std::str::FromStr;

/// A promptness check that is still missed at this multiple of its deadline is a progress failure.
const PROGRESS_FACTOR: u64 = 3;

/// From the least severe to the most severe.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Class {
    /// Something came late, or a limit was reported. The world goes on, and a small share of worlds may have one.
    Promptness,
    /// Something that must happen did not.
    Progress,
    /// Something happened that must not.
    Safety,
}

pub const CLASSES: [Class; 3] = [Class::Safety, Class::Progress, Class::Promptness];

macro_rules! checks {
    ($($check:ident: $class:ident, $summary:literal;)*) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Check {
            $(#[doc = $summary] $check,)*
        }

        const CHECKS: &[Check] = &[$(Check::$check),*];

        impl Check {
            pub fn class(self) -> Class {
                match self {
                    $(Check::$check => Class::$class,)*
                }
            }
        }
    };
}

checks! {
    I1: Safety, "An epoch has one master.";
    I2: Safety, "All clients get the same address in an epoch.";
    I3a: Safety, "Every later master has the writes that `WAIT` confirmed.";
    I3c: Safety, "A switchover loses no acknowledged write.";
    I4: Safety, "An old master acknowledges nothing once its successor serves.";
    I5: Safety, "A full sync wipes no confirmed write.";
    I6: Safety, "Servers with one replication ID have one history.";
    I7: Safety, "A read on the master has all confirmed writes.";
    I8: Safety, "Event IDs have no gaps, and one content each.";
    I10: Safety, "No failover or election happens without a cause.";
    I11: Progress, "The fleet converges once the faults have ended. That includes I19.";
    I12: Safety, "The sentinels keep Raft's invariants.";
    I14: Safety, "A refusal gives a reason.";
    I17: Safety, "Another installation is left alone.";
    I18: Safety, "The newest copy is not overwritten silently.";
    I20: Safety, "Each slot map is valid, and follows from the one before.";
    I21: Safety, "Only a slot's owner executes its commands.";
    I22: Safety, "A slot's owner has each confirmed write once.";
    I23: Safety, "No other shard keeps a slot's keys.";
    I24: Progress, "Every slot move ends.";
    I25: Safety, "A slot move causes no client error.";
    I26: Safety, "A synchronous group loses no acknowledged write.";
    I27: Safety, "Its reads miss no acknowledged write.";
    I28: Safety, "Its reads return no write that is then lost.";
    I29: Safety, "No lock is held twice.";
    I30: Safety, "No subscriber learns of a write that is then lost.";
    I31: Safety, "A command with an error reply was not executed.";
    I32: Safety, "The last copy of a confirmed write is kept.";
    I33: Safety, "A saved write stays on some disk.";
    I34: Safety, "Equal replication IDs and offsets mean equal keys.";
    I35: Safety, "A planned change answers each request that it executes.";
    I36: Safety, "A clone never joins its original's group.";
    I37: Safety, "A retired master takes no writes.";
    I38: Promptness, "Every status lists an impairment.";
    I39: Promptness, "An impairment has an open alert.";
    I40: Promptness, "Problems and alerts end with their cause.";
    I41: Promptness, "Planned changes page nobody.";
    I42: Progress, "The printed remedies are accepted, and restore the service.";
    I43: Promptness, "A remedy interrupts a served slot only briefly.";
    I44: Safety, "A request through the proxy runs once, and gets its true reply.";
    I45: Safety, "The proxy hides a fault from its clients.";
    I46: Safety, "Consumers and subscribers get each item once, in order.";
    I47: Safety, "Tracking and scans through the proxy miss nothing.";
    I48: Progress, "All clients of the proxy finish.";
    I49: Safety, "The proxy's buffers and the servers' records are bounded.";
    I50: Promptness, "A group that can safely have a master gets one.";
    I61: Safety, "Clients see the old data or the restored data, never a part.";
    I62: Safety, "Every master has each acknowledged change of users and settings.";
    I63: Safety, "An archived moment restores to the data of its time.";
    I64: Safety, "An archived moment stays restorable, and always gives the same data.";
    I65: Progress, "Restores and changes of users finish.";
    I66: Safety, "An agent fences a master that reaches no sentinel.";
    I67: Safety, "An agent fences a replaced master.";
    I68: Progress, "An agent ends the fence of the current master.";
    P2: Safety, "A group of bundled and stock servers keeps its confirmed writes.";
    P5: Safety, "A master from which a replica receives data is not failed over.";
    P7: Safety, "A sentinel names no stale master.";
    P21: Safety, "A loss of hosts has the outcome that the forecast names.";
    Zones: Safety, "Masters, votes and writes stay where the zones' rules put them.";
    ArchiveGap: Promptness, "The archive reports no gap where it could have had the data.";
    ArchiveLag: Progress, "The archive catches up with the masters.";
    ArchivePolicy: Safety, "No archiver overrules the options of another.";
    Unexpected: Safety, "The product does nothing that the world cannot model.";
    Panic: Safety, "Nothing panics.";
}

/// A failed check. It dereferences to its message, which begins with the name of the check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    pub check: Check,
    pub class: Class,
    message: String,
}

pub type Verdict = Result<(), Violation>;

/// `violation!(I1, "epoch {epoch} has two masters")`
macro_rules! violation {
    ($check:ident, $($text:tt)+) => {
        $crate::simulation::check::Check::$check.violated(format_args!($($text)+))
    };
}

impl Check {
    pub fn violated(self, text: impl fmt::Display) -> Violation {
        Violation { check: self, class: self.class(), message: format!("{self}: {text}") }
    }
}

impl Violation {
    /// Classifies a missed deadline by how long the world has waited in all.
    pub fn after(self, waited_us: u64, deadline_us: u64) -> Self {
        match waited_us >= PROGRESS_FACTOR * deadline_us {
            true => Violation { class: self.class.max(Class::Progress), ..self }
                .with_detail(format_args!("that has lasted {PROGRESS_FACTOR} times the deadline")),
            false => self,
        }
    }

    pub fn with_detail(self, detail: impl fmt::Display) -> Self {
        Violation { message: format!("{}; {detail}", self.message), ..self }
    }

    pub fn ends_world(&self) -> bool {
        self.class != Class::Promptness
    }
}

/// The first of the most severe violations.
pub fn worst(violations: &[Violation]) -> Option<&Violation> {
    violations.iter().rev().max_by_key(|violation| violation.class)
}

impl Deref for Violation {
    type Target = str;

    fn deref(&self) -> &str {
        &self.message
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl fmt::Display for Check {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

impl FromStr for Check {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, String> {
        let found = CHECKS.iter().find(|check| check.to_string() == name);
        found.copied().ok_or_else(|| format!("no check is called `{name}`"))
    }
}

impl fmt::Display for Class {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Class::Promptness => "promptness",
            Class::Progress => "progress",
            Class::Safety => "safety",
        })
    }
}

impl FromStr for Class {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, String> {
        let found = CLASSES.into_iter().find(|class| class.to_string() == name);
        found.ok_or_else(|| format!("`{name}` is not a class: use safety, progress or promptness"))
    }
}

#[test]
fn a_missed_deadline_becomes_a_progress_failure_at_three_times_its_length() {
    let class_after = |waited_us| violation!(I39, "no alert").after(waited_us, 10).class;
    assert_eq!([11, 29, 30].map(class_after), [Class::Promptness, Class::Promptness, Class::Progress]);
}
