//! How the sentinels tell the `WAIT` calls of Vedette's own commands from those of applications.
//!
//! They see only the counters of a stock master, and a call there lowers the sync quorum for good. A restore or a drill
//! therefore sends a `WAIT` without arguments before each real one. The server rejects it, and counts that separately.

/// Its reply is an error.
pub(crate) const MARKER: [&str; 1] = ["WAIT"];

/// Whether the value of `cmdstat_wait` shows a call without a marker. An unknown form counts as one.
pub(crate) fn shows_other_call(counters: &str) -> bool {
    let counter = |name: &str| {
        counters.split(',').find_map(|pair| pair.strip_prefix(name)?.strip_prefix('=')?.parse::<u64>().ok())
    };
    counter("calls").is_none_or(|calls| calls > counter("rejected_calls").unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_calls_beyond_the_markers_count() {
        let counters =
            |calls| format!("calls={calls},usec=9,usec_per_call=3.00,rejected_calls=3,failed_calls=0");
        assert_eq!([2, 3, 4].map(|calls| shows_other_call(&counters(calls))), [false, false, true]);
        assert!(shows_other_call("calls=1,usec=1") && shows_other_call(""));
    }
}
