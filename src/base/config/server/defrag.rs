//! The directives of active defragmentation.

use super::directives::{Directive, live};
use super::values::{number, size, yes_no, yes_no_text};

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct DefragConfig {
    pub enabled: bool,
    /// Less fragmentation than this starts no cycle.
    pub ignore_bytes: u64,
    /// Fragmentation, as a percentage of used memory, at which a cycle starts and at which its effort is highest.
    pub threshold_lower: u64,
    pub threshold_upper: u64,
    /// The effort at those thresholds, as a percentage of time.
    pub cycle_min: u64,
    pub cycle_max: u64,
    /// The longest step.
    pub cycle_us: u64,
    /// The most elements between two readings of the clock.
    pub max_scan_fields: u64,
}

impl Default for DefragConfig {
    fn default() -> Self {
        DefragConfig {
            enabled: false,
            ignore_bytes: 100 << 20,
            threshold_lower: 10,
            threshold_upper: 100,
            cycle_min: 1,
            cycle_max: 25,
            cycle_us: 500,
            max_scan_fields: 1000,
        }
    }
}

macro_rules! bounded {
    ($name:literal, $field:ident, $min:expr, $max:expr) => {
        live(
            $name,
            |c| c.stock.defrag.$field.to_string(),
            |c, w| number(w, $min, $max).map(|v| c.stock.defrag.$field = v as u64),
        )
    };
}

pub(super) const ROWS: &[Directive] = &[
    live(
        "activedefrag",
        |c| yes_no_text(c.stock.defrag.enabled),
        |c, w| yes_no(w).map(|v| c.stock.defrag.enabled = v),
    ),
    live(
        "active-defrag-ignore-bytes",
        |c| c.stock.defrag.ignore_bytes.to_string(),
        |c, w| size(w, 1, i64::MAX as u64).map(|v| c.stock.defrag.ignore_bytes = v),
    ),
    bounded!("active-defrag-threshold-lower", threshold_lower, 0, 1000),
    bounded!("active-defrag-threshold-upper", threshold_upper, 0, 1000),
    bounded!("active-defrag-cycle-min", cycle_min, 1, 99),
    bounded!("active-defrag-cycle-max", cycle_max, 1, 99),
    bounded!("active-defrag-cycle-us", cycle_us, 0, 100_000),
    bounded!("active-defrag-max-scan-fields", max_scan_fields, 1, i64::MAX),
];
