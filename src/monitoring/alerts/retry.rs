//! Classifies HTTP responses for retrying.

use crate::base::stdx::time::{Duration, Wall};

/// Upper limit for a receiver's `Retry-After`.
pub(crate) const RETRY_AFTER_MAX: Duration = Duration::from_secs(3600);

/// The outcome of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    Taken,
    /// A later retry may succeed.
    Later,
    /// The receiver rejects this message. Retrying for 24 hours would only block later ones.
    Unfit,
    /// The webhook no longer exists.
    Gone,
}

pub(crate) fn verdict(code: u16) -> Verdict {
    match code {
        200..=299 => Verdict::Taken,
        410 => Verdict::Gone,
        400 | 413 | 415 | 422 => Verdict::Unfit,
        // Authentication errors, redirects, 404 and overload can all be fixed by an operator, so retry.
        _ => Verdict::Later,
    }
}

/// `Retry-After`: seconds (some vendors write fractions) or a date.
pub(crate) fn retry_after(text: &str, now: Wall) -> Option<Duration> {
    let text = text.trim();
    if let Ok(seconds) = text.parse::<f64>() {
        let fits = seconds.is_finite() && seconds >= 0.0;
        return fits.then(|| Duration::from_secs_f64(seconds.min(RETRY_AFTER_MAX.as_secs_f64())));
    }
    let date = chrono::DateTime::parse_from_rfc2822(text).ok()?;
    let at = u64::try_from(date.timestamp_millis()).ok()?;
    Some(Duration::from_millis(at.saturating_sub(now.as_millis())).min(RETRY_AFTER_MAX))
}

/// How long Discord wants the next request to wait, also after a success that used up the rate limit.
pub(crate) fn discord_wait<'a>(
    code: u16,
    url: &str,
    header: impl Fn(&str) -> Option<&'a str>,
    now: Wall,
) -> Option<Duration> {
    let reset = header("x-ratelimit-reset-after").and_then(|text| retry_after(text, now));
    let exhausted = header("x-ratelimit-remaining").is_some_and(|left| left.trim() == "0");
    if reset.is_some() && (code == 429 || exhausted) {
        return reset;
    }
    let text = header("retry-after").filter(|_| verdict(code) != Verdict::Taken)?;
    // Before API v8 the unit is milliseconds, and a URL without a version means v6. Seconds have been seen there
    // too, so small numbers are read as seconds: that costs a minute at most.
    let version = url.split_once("/api/v").and_then(|(_, rest)| rest.split('/').next()?.parse::<u32>().ok());
    match text.trim().parse::<u64>() {
        Ok(ms) if ms > 60 && version.unwrap_or(6) < 8 => Some(Duration::from_millis(ms).min(RETRY_AFTER_MAX)),
        _ => retry_after(text, now),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn discord_waits_follow_the_reset_header_and_the_api_version() {
        let wait = |code, url, headers: &[(&str, &'static str)]| {
            let header = |name: &str| headers.iter().find(|(key, _)| *key == name).map(|(_, value)| *value);
            discord_wait(code, url, header, Wall(0)).map(|wait| wait.as_millis())
        };
        let (v6, v10) = ("https://d.example/api/webhooks/1/t", "https://d.example/api/v10/webhooks/1/t");
        let reset = ("x-ratelimit-reset-after", "1.5");
        assert_eq!(wait(429, v6, &[("retry-after", "1900"), reset]), Some(1500));
        assert_eq!(wait(429, v6, &[("retry-after", "1900")]), Some(1900));
        assert_eq!(wait(429, v6, &[("retry-after", "2")]), Some(2000));
        assert_eq!(wait(429, v10, &[("retry-after", "1900")]), Some(1_900_000));
        assert_eq!(wait(204, v6, &[("x-ratelimit-remaining", "0"), reset]), Some(1500));
        assert_eq!(wait(204, v6, &[("x-ratelimit-remaining", "4"), reset]), None);
    }

    #[test]
    fn retry_after_is_parsed_and_capped() {
        let now = Wall(1_700_000_000_000);
        for (text, ms) in [
            ("3", Some(3_000_u128)),
            (" 0.25 ", Some(250)),
            ("86400", Some(3_600_000)),
            ("Tue, 14 Nov 2023 22:13:30 GMT", Some(10_000)),
            ("Tue, 14 Nov 2023 22:13:10 GMT", Some(0)),
            ("-1", None),
            ("inf", None),
            ("soon", None),
            ("", None),
        ] {
            assert_eq!(retry_after(text, now).map(|wait| wait.as_millis()), ms, "{text}");
        }
    }
}
