//! Reads certificate expiry dates, so that operators can be warned in time.

use super::context::certificates;
use super::x509::Certificate;

/// The earliest expiry among the certificates in `pem`, in milliseconds since the Unix epoch. `None` if none
/// can be parsed.
pub fn first_end_ms(pem: &[u8]) -> Option<u64> {
    certificates(pem)?.iter().filter_map(|certificate| not_after_ms(certificate)).min()
}

const UTC_TIME: u8 = 0x17;
const GENERALIZED_TIME: u8 = 0x18;

fn not_after_ms(der: &[u8]) -> Option<u64> {
    let [_, (tag, text)] = Certificate::parse(der)?.validity;
    parse_time_ms(tag, text)
}

/// `YYMMDDHHMMSSZ` or `YYYYMMDDHHMMSSZ`.
pub(super) fn parse_time_ms(tag: u8, text: &[u8]) -> Option<u64> {
    let text = std::str::from_utf8(text).ok()?.strip_suffix('Z')?;
    let (year, rest) = match tag {
        UTC_TIME => {
            let year: i64 = text.get(..2)?.parse().ok()?;
            (if year < 50 { 2000 + year } else { 1900 + year }, text.get(2..)?)
        }
        GENERALIZED_TIME => (text.get(..4)?.parse().ok()?, text.get(4..)?),
        _ => return None,
    };
    let part = |at: usize| rest.get(at..at + 2)?.parse::<i64>().ok();
    let (month, day, hour, minute, second) = (part(0)?, part(2)?, part(4)?, part(6)?, part(8)?);
    // Days from civil, with March as the first month so that the leap day is the last.
    let (y, m) = if month <= 2 { (year - 1, month + 9) } else { (year, month - 3) };
    let era = y.div_euclid(400);
    let of_era = y.rem_euclid(400);
    let days =
        era * 146_097 + of_era * 365 + of_era / 4 - of_era / 100 + (153 * m + 2) / 5 + day - 1 - 719_468;
    let seconds = ((days * 24 + hour) * 60 + minute) * 60 + second;
    u64::try_from(seconds * 1000).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_milliseconds_since_1970() {
        assert_eq!(parse_time_ms(UTC_TIME, b"700101000000Z"), Some(0));
        assert_eq!(parse_time_ms(UTC_TIME, b"240229120000Z"), Some(1_709_208_000_000));
        assert_eq!(parse_time_ms(GENERALIZED_TIME, b"20500101000000Z"), Some(2_524_608_000_000));
        assert_eq!(parse_time_ms(UTC_TIME, b"soon"), None);
    }

    #[test]
    fn expiry_of_a_real_certificate_is_parsed() {
        let mut parameters = rcgen::CertificateParams::new(vec!["a.example".to_owned()]).unwrap();
        parameters.not_after = rcgen::date_time_ymd(2031, 5, 4);
        let key = rcgen::KeyPair::generate().unwrap();
        let pem = parameters.self_signed(&key).unwrap().pem();
        assert_eq!(first_end_ms(pem.as_bytes()), Some(1_935_619_200_000));
        assert_eq!(first_end_ms(b"nothing"), None);
    }
}
