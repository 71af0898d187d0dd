//! Integers and doubles exactly as Redis clients expect them.

/// An `i64` in canonical decimal, as Redis' `string2ll`: no plus sign, no leading zero, no space.
#[inline]
pub(crate) fn parse_i64(text: &[u8]) -> Option<i64> {
    let (negative, digits) = match text {
        [b'-', rest @ ..] => (true, rest),
        rest => (false, rest),
    };
    match digits {
        [b'0'] if !negative => return Some(0),
        [b'1'..=b'9', ..] if digits.len() <= 19 => {}
        _ => return None,
    }
    let mut value: u64 = 0;
    for &digit in digits {
        if !digit.is_ascii_digit() {
            return None;
        }
        // 19 digits cannot overflow.
        value = value * 10 + u64::from(digit - b'0');
    }
    if negative { 0i64.checked_sub_unsigned(value) } else { i64::try_from(value).ok() }
}

/// Parses a finite or infinite double like Redis' `getDoubleFromObject`. Rejects NaN, whitespace, and values
/// that overflow or underflow to zero in C's `strtod`.
pub(crate) fn parse_f64(text: &[u8]) -> Option<f64> {
    // Most scores are counts or times, and a double holds fifteen digits exactly.
    if (1..=15).contains(&text.len()) && text.iter().all(u8::is_ascii_digit) {
        return Some(text.iter().fold(0, |number, digit| number * 10 + i64::from(digit - b'0')) as f64);
    }
    read_f64(text).filter(|value| {
        let mantissa = text.split(|byte| matches!(byte, b'e' | b'E')).next().unwrap_or_default();
        match value.is_infinite() {
            true => !text.iter().any(u8::is_ascii_digit),
            false => *value != 0.0 || !mantissa.iter().any(|byte| (b'1'..=b'9').contains(byte)),
        }
    })
}

/// Like `parse_f64`, but overflow gives infinity and underflow gives zero.
pub(crate) fn read_f64(text: &[u8]) -> Option<f64> {
    let text = std::str::from_utf8(text).ok()?;
    if text.is_empty() || text.starts_with(char::is_whitespace) || text.ends_with(char::is_whitespace) {
        return None;
    }
    let unsigned = text.trim_start_matches(['+', '-']);
    if unsigned.eq_ignore_ascii_case("inf") || unsigned.eq_ignore_ascii_case("infinity") {
        return Some(if text.starts_with('-') { f64::NEG_INFINITY } else { f64::INFINITY });
    }
    match unsigned.strip_prefix("0x").or_else(|| unsigned.strip_prefix("0X")) {
        // As C's `strtod` reads it; whole hexadecimal numbers only.
        Some(digits) if !digits.is_empty() && digits.len() <= 16 => {
            let value = u64::from_str_radix(digits, 16).ok()? as f64;
            Some(if text.starts_with('-') { -value } else { value })
        }
        _ => text.parse::<f64>().ok().filter(|value| !value.is_nan()),
    }
}

/// The value as an integer, if it is one of at most 2^53 and is not -0.
#[inline]
pub(crate) fn exact_integer(value: f64) -> Option<i64> {
    let integer = value as i64;
    ((integer as f64).to_bits() == value.to_bits() && integer.unsigned_abs() <= 1 << 53).then_some(integer)
}

/// Formats a double as Redis 7.0 does in replies, with C's `%.17g`: 17 significant digits without trailing
/// zeros, exponent form below 1e-4 and from 1e17 on, and no decimal point for whole numbers.
pub(crate) fn format_f64(value: f64) -> String {
    let is_minus_zero = value == 0.0 && value.is_sign_negative();
    if value == value.trunc() && value.abs() < 1e17 && !is_minus_zero {
        return itoa::Buffer::new().format(value as i64).to_owned();
    }
    match value.is_nan() {
        // C shows the sign, which 0/0 has on x86.
        true => if value.is_sign_negative() { "-nan" } else { "nan" }.into(),
        false => super::c_number::general(value, 17),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn integer_fast_path_matches_general_parser() {
        for length in 0..25 {
            for digits in ["0", "9", "07", "123456789"].map(|some| some.repeat(25)) {
                let digits = &digits.as_bytes()[..length];
                assert_eq!(parse_f64(digits), read_f64(digits), "{}", digits.escape_ascii());
            }
        }
    }

    #[test]
    fn doubles_beyond_the_range_are_refused() {
        for bad in ["1e309", "-1e309", "1e400", "1e-400", "-0.001e-400"] {
            assert_eq!(parse_f64(bad.as_bytes()), None, "{bad}");
        }
        for (good, value) in
            [("1e-320", 1e-320), ("0e999", 0.0), ("0.00", 0.0), ("1.5e3", 1500.0), (".5", 0.5)]
        {
            assert_eq!(parse_f64(good.as_bytes()), Some(value), "{good}");
        }
        assert_eq!(parse_f64(b"-inf"), Some(f64::NEG_INFINITY));
    }

    #[test]
    fn integers_are_canonical() {
        for good in ["0", "-1", "9223372036854775807", "-9223372036854775808", "10"] {
            assert_eq!(parse_i64(good.as_bytes()), good.parse().ok(), "{good}");
        }
        for bad in
            ["", "-", "-0", "+1", "01", " 1", "1 ", "9223372036854775808", "-9223372036854775809", "1.0"]
        {
            assert_eq!(parse_i64(bad.as_bytes()), None, "{bad}");
        }
    }

    #[test]
    fn doubles_print_as_redis_prints_them() {
        for (value, text) in [
            (3.0, "3"),
            (3.5, "3.5"),
            (-0.1, "-0.10000000000000001"),
            (1e20, "1e+20"),
            (1e16, "10000000000000000"),
            (1e17, "1e+17"),
            (0.1, "0.10000000000000001"),
            (1.5e-7, "1.4999999999999999e-07"),
            (0.0, "0"),
            (-0.0, "-0"),
            (f64::INFINITY, "inf"),
            (f64::NAN, "nan"),
        ] {
            assert_eq!(format_f64(value), text);
        }
    }
}
