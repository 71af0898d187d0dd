//! Reads certificate expiry dates, so that operators can be warned in time.

use super::context::certificates;
use super::x509::Certificate;
use chrono::{Months, NaiveDate, NaiveTime};
use x509_cert::der::asn1::AnyRef;
use x509_cert::der::{Tag, Tagged};

/// The earliest expiry among the certificates in `pem`, in milliseconds since the Unix epoch. `None` if none
/// can be parsed.
pub fn first_end_ms(pem: &[u8]) -> Option<u64> {
    certificates(pem)?.iter().filter_map(|certificate| not_after_ms(certificate)).min()
}

fn not_after_ms(der: &[u8]) -> Option<u64> {
    let [_, not_after] = Certificate::parse(der)?.validity;
    parse_time_ms(not_after)
}

/// Parses `YYMMDDHHMMSSZ` or `YYYYMMDDHHMMSSZ`. Unlike `x509_cert::time::Time`, it tolerates fractions of a
/// second and carries a field that is too large, such as a leap second, into the next one.
pub(super) fn parse_time_ms(time: AnyRef<'_>) -> Option<u64> {
    let text = std::str::from_utf8(time.value()).ok()?.strip_suffix('Z')?;
    let (year, rest) = match time.tag() {
        Tag::UtcTime => {
            let year: i32 = text.get(..2)?.parse().ok()?;
            (if year < 50 { 2000 + year } else { 1900 + year }, text.get(2..)?)
        }
        Tag::GeneralizedTime => (text.get(..4)?.parse().ok()?, text.get(4..)?),
        _ => return None,
    };
    let part = |at: usize| rest.get(at..at + 2)?.parse::<i64>().ok();
    let (month, day, hour, minute, second) = (part(0)?, part(2)?, part(4)?, part(6)?, part(8)?);
    let months = Months::new(month.try_into().ok()?);
    let first_of_month = NaiveDate::from_ymd_opt(year - 1, 12, 1)?.checked_add_months(months)?;
    let seconds_into_month = (((day - 1) * 24 + hour) * 60 + minute) * 60 + second;
    let seconds = first_of_month.and_time(NaiveTime::MIN).and_utc().timestamp() + seconds_into_month;
    u64::try_from(seconds * 1000).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_milliseconds_since_1970() {
        let parse = |tag, text: &str| parse_time_ms(AnyRef::new(tag, text.as_bytes()).unwrap());
        assert_eq!(parse(Tag::GeneralizedTime, "20491231235960.5Z"), Some(2_524_608_000_000));
        assert_eq!(parse(Tag::UtcTime, "700101000000Z"), Some(0));
        assert_eq!(parse(Tag::UtcTime, "240229120000Z"), Some(1_709_208_000_000));
        assert_eq!(parse(Tag::GeneralizedTime, "20500101000000Z"), Some(2_524_608_000_000));
        assert_eq!(parse(Tag::UtcTime, "soon"), None);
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
