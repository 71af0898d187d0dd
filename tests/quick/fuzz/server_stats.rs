//! Fuzzes the reader of a data server's figures, which takes any INFO that a server sends.

use super::Verdict;
use vedette::base::model::info::Info;
use vedette::base::model::server_stats::ServerStats;
use vedette::base::stdx::Rng;

/// One per bound of the commit latency histogram, and one for the overflow.
const HISTOGRAM_BUCKETS: usize = 14;

pub(super) fn server_stats(bytes: &[u8], rng: &mut Rng) -> Verdict {
    super::long_text::long_info(bytes, rng)?;
    let stats = ServerStats::read(&Info::parse(&String::from_utf8_lossy(bytes)));
    let is_label =
        |policy: &str| policy.len() < 16 && policy.bytes().all(|b| b.is_ascii_lowercase() || b == b'-');
    if !stats.memory.policy.as_deref().is_none_or(is_label) {
        return Err(format!("the server's text became a label: {:?}", stats.memory.policy));
    }
    if let Some(histogram) = stats.commits.as_ref().and_then(|commits| commits.histogram.as_ref()) {
        let total: u128 = histogram.buckets.iter().map(|count| u128::from(*count)).sum();
        if histogram.buckets.len() != HISTOGRAM_BUCKETS || total != u128::from(histogram.count) {
            return Err(format!("an inconsistent histogram was accepted: {histogram:?}"));
        }
    }
    let json = serde_json::to_string(&stats).map_err(|error| error.to_string())?;
    match serde_json::from_str::<ServerStats>(&json) {
        Ok(decoded) if decoded == stats => Ok(()),
        other => Err(format!("{json} is decoded as {other:?}")),
    }
}
