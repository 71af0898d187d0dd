//! A server's resource usage as text, for the status page and `vedette status`.

use crate::base::model::server_stats::{MemoryStats, ServerStats};
pub(crate) use crate::base::stdx::text::size;

/// Rewrites each `26111578 bytes` in a text with [`size`]. Every release derives the same text for a record in the log,
/// so a reader has to round.
pub(crate) fn with_sizes(text: &str) -> String {
    let round = |part: &str| {
        let head = part.strip_suffix(" bytes")?;
        let start = head.trim_end_matches(|c: char| c.is_ascii_digit());
        let bytes = head[start.len()..].parse::<u64>().ok().filter(|bytes| *bytes >= 1024)?;
        Some(format!("{start}{}", size(bytes)))
    };
    text.split_inclusive(" bytes").map(|part| round(part).unwrap_or_else(|| part.to_owned())).collect()
}

/// `1.5 MiB`, or `1.5 MiB of 4.0 GiB` if there is a limit.
pub(super) fn memory(memory: &MemoryStats) -> Option<String> {
    let used = size(memory.used_bytes?);
    Some(match memory.limit_bytes {
        Some(limit) => format!("{used} of {}", size(limit)),
        None => used,
    })
}

/// `memory 1.5 MiB of 4.0 GiB, clients 12, commands/s 340`.
pub(crate) fn summary(stats: &ServerStats) -> Option<String> {
    let parts = [
        memory(&stats.memory).map(|text| format!("memory {text}")),
        stats.clients.connected.map(|count| format!("clients {count}")),
        stats.commands.shown_rate().map(|rate| format!("commands/s {rate}")),
    ];
    let parts: Vec<String> = parts.into_iter().flatten().collect();
    (!parts.is_empty()).then(|| parts.join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn summary_omits_unknown_figures() {
        assert_eq!(summary(&ServerStats::default()), None);
        let text = summary(&crate::monitoring::status::sample::stats());
        assert_eq!(text.as_deref(), Some("memory 1.5 GiB of 4.0 GiB, clients 212, commands/s 8400"));
        assert_eq!([size(1023), size(1024)], ["1023 B", "1.0 KiB"]);
        assert_eq!(with_sizes("26111578 bytes, 12 bytes; no bytes"), "24.9 MiB, 12 bytes; no bytes");
    }
}
