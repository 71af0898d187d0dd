//! `cluster-slot-stats-enabled`: the per-slot counters that CLUSTER SLOT-STATS reports besides the key count.

use super::ServerConfig;
use super::directives::{Directive, live};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SlotStatsConfig {
    pub cpu: bool,
    pub network: bool,
    /// Only stored and displayed, because memory is not attributed to slots.
    memory: bool,
}

impl SlotStatsConfig {
    #[inline]
    pub(crate) fn counts_requests(self) -> bool {
        self.cpu || self.network
    }

    fn text(self) -> String {
        let metrics = [(self.cpu, "cpu"), (self.network, "net"), (self.memory, "mem")];
        let names: Vec<&str> = metrics.iter().filter(|(is_on, _)| *is_on).map(|(_, name)| *name).collect();
        match names.len() {
            0 => "no".to_owned(),
            3 => "yes".to_owned(),
            _ => names.join(" "),
        }
    }
}

fn set(config: &mut ServerConfig, args: &[String]) -> Result<(), String> {
    const EXPECTED: &str = "argument(s) must be one of the following: no, yes, cpu, net, mem";
    let mut stats = SlotStatsConfig::default();
    let mut words = args.iter().flat_map(|arg| arg.split_whitespace()).peekable();
    words.peek().ok_or(EXPECTED)?;
    for word in words {
        match word.to_ascii_lowercase().as_str() {
            "no" => {}
            "yes" => stats = SlotStatsConfig { cpu: true, network: true, memory: true },
            "cpu" => stats.cpu = true,
            "net" => stats.network = true,
            "mem" => stats.memory = true,
            _ => return Err(EXPECTED.to_owned()),
        }
    }
    config.slot_stats = stats;
    Ok(())
}

pub(super) const ROWS: &[Directive] = &[live("cluster-slot-stats-enabled", |c| c.slot_stats.text(), set)];
