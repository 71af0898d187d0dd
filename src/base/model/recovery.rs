//! Shared parts of `vedette recover`: the remedy in "no majority" messages, and the cluster name that
//! distinguishes a recovered fleet from the sentinels it replaced.

/// Appended to every message that reports a missing sentinel majority.
pub(crate) const REMEDY: &str = "if a majority of the sentinels is lost for good, use `vedette recover`";

/// The cluster name in peer handshakes after `generation` recoveries. The nonce distinguishes two survivors
/// that were recovered separately.
pub(crate) fn cluster_name(cluster_id: &str, generation: u32, nonce: u32) -> String {
    format!("{cluster_id}+{generation}-{nonce:08x}")
}

/// The cluster id and the number of recoveries in a cluster name.
fn split(name: &str) -> (&str, u32) {
    let recovered = name.split_once('+').and_then(|(id, suffix)| {
        let generation = suffix.split_once('-')?.0.parse().ok()?;
        Some((id, generation))
    });
    recovered.unwrap_or((name, 0))
}

/// Whether `name` is the same fleet as `other`, after a later recovery.
pub(crate) fn supersedes(name: &str, other: &str) -> bool {
    let ((id, generation), (other_id, other_generation)) = (split(name), split(other));
    id == other_id && generation > other_generation
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_later_recovery_of_the_same_fleet_supersedes() {
        let (first, second) = (cluster_name("c0ffee", 1, 7), cluster_name("c0ffee", 2, 7));
        assert!(supersedes(&first, "c0ffee") && supersedes(&second, &first));
        assert!(!supersedes("c0ffee", &first) && !supersedes(&first, &first));
        assert!(!supersedes(&first, &cluster_name("c0ffee", 1, 8)), "two survivors, recovered separately");
        assert!(!supersedes(&first, "decade") && !supersedes("c0ffee+x-1", "c0ffee"));
    }

    #[test]
    fn the_longest_name_fits_the_handshake() {
        assert!(cluster_name(&"f".repeat(40), u32::MAX, u32::MAX).len() <= 64);
    }
}
