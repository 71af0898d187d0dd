//! Parses the options of `SENTINEL FAILOVER name`: time, target and mode. The same parser serves clients and
//! commands forwarded to the leader. It does not depend on group state.

use crate::base::model::Address;
use chrono::DateTime;

/// The allowed range for how long writes may be paused.
const TIMEOUT_MS: std::ops::RangeInclusive<u64> = 10..=60_000;

/// The options of an operator-requested failover.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Switchover {
    pub to: Option<Address>,
    /// Promote although a write that was acknowledged may be lost.
    pub force: bool,
    /// Requires a master that can take part in the handover.
    pub coordinated: bool,
    /// How long writes may wait; 0: the default.
    pub timeout_ms: u64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FailoverRequest {
    Now(Switchover),
    At {
        at_ms: u64,
        how: Switchover,
    },
    /// Cancel the scheduled switchover.
    Cancel,
    /// Query the scheduled switchover.
    Scheduled,
}

impl FailoverRequest {
    /// Parses the arguments after the group name. The error is the reply to send.
    pub fn parse(args: &[&[u8]]) -> Result<Self, String> {
        match args {
            [word] if word.eq_ignore_ascii_case(b"CANCEL") => return Ok(FailoverRequest::Cancel),
            [word] if word.eq_ignore_ascii_case(b"SCHEDULED") => return Ok(FailoverRequest::Scheduled),
            _ => {}
        }
        let (mut how, mut at) = (Switchover::default(), None);
        let mut rest = args;
        while let Some((&option, after)) = rest.split_first() {
            rest = after;
            let mut value = |missing: &str| -> Result<&str, String> {
                let (first, after) = rest.split_first().ok_or_else(|| format!("ERR {missing}"))?;
                rest = after;
                std::str::from_utf8(first).map_err(|_| format!("ERR {missing}"))
            };
            if option.eq_ignore_ascii_case(b"TO") {
                let host = value("TO needs a host and a port")?;
                let address = match host.parse::<Address>() {
                    Ok(address) => Ok(address),
                    Err(_) => {
                        let port = value("TO needs a host and a port")?;
                        Address::new(host, port.parse().unwrap_or(0)).to_string().parse()
                    }
                };
                how.to = Some(address.map_err(|_| "ERR Invalid host or port after TO".to_owned())?);
            } else if option.eq_ignore_ascii_case(b"TIMEOUT") {
                let ms = value("TIMEOUT needs milliseconds")?.parse().ok();
                how.timeout_ms = ms.filter(|ms| TIMEOUT_MS.contains(ms)).ok_or_else(|| {
                    format!(
                        "ERR TIMEOUT (the longest write pause) must be milliseconds from {} to {}",
                        TIMEOUT_MS.start(),
                        TIMEOUT_MS.end()
                    )
                })?;
            } else if option.eq_ignore_ascii_case(b"AT") {
                at = Some(parse_time_ms(value("AT needs a time")?)?);
            } else if option.eq_ignore_ascii_case(b"FORCE") {
                how.force = true;
            } else if option.eq_ignore_ascii_case(b"COORDINATED") {
                how.coordinated = true;
            } else {
                return Err("ERR Unknown failover option specified".to_owned());
            }
        }
        if how.force && (how.coordinated || at.is_some()) {
            return Err(
                "ERR FORCE accepts data loss and cannot be combined with COORDINATED or AT".to_owned()
            );
        }
        Ok(match at {
            Some(at_ms) => FailoverRequest::At { at_ms, how },
            None => FailoverRequest::Now(how),
        })
    }

    /// Encodes the request as arguments for [`Self::parse`].
    pub(crate) fn words(&self) -> Vec<String> {
        let mut args = Vec::new();
        let (how, at) = match self {
            FailoverRequest::Cancel => return vec!["CANCEL".into()],
            FailoverRequest::Scheduled => return vec!["SCHEDULED".into()],
            FailoverRequest::Now(how) => (how, None),
            FailoverRequest::At { at_ms, how } => (how, Some(at_ms)),
        };
        if let Some(to) = &how.to {
            args.extend(["TO".into(), to.to_string()]);
        }
        if how.timeout_ms != 0 {
            args.extend(["TIMEOUT".into(), how.timeout_ms.to_string()]);
        }
        if let Some(at_ms) = at {
            args.extend(["AT".into(), format!("{}.{:03}", at_ms / 1000, at_ms % 1000)]);
        }
        if how.force {
            args.push("FORCE".into());
        }
        if how.coordinated {
            args.push("COORDINATED".into());
        }
        args
    }
}

/// Unix seconds (a fraction of three digits is kept) or RFC 3339, as milliseconds since 1970.
fn parse_time_ms(text: &str) -> Result<u64, String> {
    let seconds = |text: &str| -> Option<u64> {
        let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
        let digits = |text: &str| text.bytes().all(|b| b.is_ascii_digit());
        if !digits(whole) || !digits(fraction) || fraction.len() > 3 {
            return None;
        }
        let ms: u64 = format!("{fraction:0<3}").parse().ok()?;
        whole.parse::<u64>().ok()?.checked_mul(1000)?.checked_add(ms)
    };
    // A time after the year 9999 is an error, most likely milliseconds given as seconds.
    let read = seconds(text)
        .filter(|ms| *ms < 253_402_300_800_000)
        .or_else(|| u64::try_from(DateTime::parse_from_rfc3339(text).ok()?.timestamp_millis()).ok());
    read.ok_or_else(|| {
        "ERR AT must be a Unix time in seconds, or a time such as 2026-11-22T03:00:00Z (with Z or an offset)"
            .to_owned()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<FailoverRequest, String> {
        let args: Vec<&[u8]> = text.split_whitespace().map(str::as_bytes).collect();
        FailoverRequest::parse(&args)
    }

    #[test]
    fn requests_round_trip() {
        for text in [
            "",
            "TO 10.0.0.1 6379",
            "to 10.0.0.1:6379 Timeout 500 coordinated",
            "TO [::1]:7 AT 1800000000",
            "TO ::1 7 FORCE",
            "AT 2027-01-15T08:00:00Z TIMEOUT 10",
            "AT 1800000000.25",
            "CANCEL",
            "scheduled",
        ] {
            let request = parse(text).unwrap();
            assert_eq!(parse(&request.words().join(" ")), Ok(request), "{text}");
        }
        let at = |text| match parse(text) {
            Ok(FailoverRequest::At { at_ms, .. }) => at_ms,
            other => panic!("{other:?}"),
        };
        assert_eq!(at("AT 1800000000"), 1_800_000_000_000);
        assert_eq!(at("AT 2027-01-15T09:00:00.250+01:00"), 1_800_000_000_250);
    }

    #[test]
    fn errors_name_the_invalid_option() {
        for (text, expected) in [
            ("TO", "TO needs"),
            ("TO 10.0.0.1", "TO needs"),
            ("TO 10.0.0.1 0", "after TO"),
            ("TIMEOUT 9", "from 10 to 60000"),
            ("TIMEOUT", "TIMEOUT needs"),
            ("AT tomorrow", "Unix time in seconds"),
            ("AT -5", "Unix time in seconds"),
            ("AT 1800000000000000", "Unix time in seconds"),
            ("AT", "AT needs"),
            ("FORCE AT 1800000000", "FORCE"),
            ("FORCE COORDINATED", "FORCE"),
            ("CANCEL NOW", "Unknown"),
        ] {
            let error = parse(text).unwrap_err();
            assert!(error.contains(expected), "{text}: {error}");
        }
    }
}
