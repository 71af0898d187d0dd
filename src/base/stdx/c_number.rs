//! Formats and parses doubles like C's `printf("%.14g")` and `strtod`. Trailing input is left to the caller.
//! Locales are not supported.

/// `value` as `%.{precision}g`: that many significant digits, without trailing zeros, with an exponent
/// where it is below -4 or not below the precision.
pub(crate) fn general(value: f64, precision: usize) -> String {
    if value.is_nan() {
        return if value.is_sign_negative() { "-nan".into() } else { "nan".into() };
    }
    if value.is_infinite() {
        return if value > 0.0 { "inf".into() } else { "-inf".into() };
    }
    let precision = precision.max(1);
    if let Some(text) = general_without_exponent(value, precision) {
        return text;
    }
    let scientific = format!("{value:.*e}", precision - 1);
    let (mantissa, exponent) = scientific.split_once('e').unwrap_or((&scientific, "0"));
    let exponent: i32 = exponent.parse().unwrap_or(0);
    let places = i32::try_from(precision).unwrap_or(i32::MAX);
    if (-4..places).contains(&exponent) {
        // Reuse the digits instead of formatting the value again.
        let digits: String = mantissa.chars().filter(char::is_ascii_digit).collect();
        let sign = if mantissa.starts_with('-') { "-" } else { "" };
        let Ok(whole) = usize::try_from(exponent) else {
            let zeros = "0".repeat(usize::try_from(-1 - exponent).unwrap_or(0));
            return trimmed(&format!("{sign}0.{zeros}{digits}")).to_owned();
        };
        let (whole, rest) = digits.split_at(whole + 1);
        return trimmed(&format!("{sign}{whole}.{rest}")).to_owned();
    }
    let sign = if exponent < 0 { '-' } else { '+' };
    format!("{}e{sign}{:02}", trimmed(mantissa), exponent.abs())
}

/// Splits a magnitude into `mantissa / 2^shift`, if 128-bit arithmetic can print it exactly. That is several times as fast
/// as `format!`.
fn binary_fraction(value: f64) -> Option<(u128, u64)> {
    let bits = value.abs().to_bits();
    (1e-4..1e15)
        .contains(&value.abs())
        .then(|| (u128::from(bits & ((1 << 52) - 1) | 1 << 52), 1075 - (bits >> 52)))
}

/// The common case of [`general`].
fn general_without_exponent(value: f64, precision: usize) -> Option<String> {
    let (mantissa, shift) = binary_fraction(value).filter(|_| precision <= 17)?;
    // The decimal exponent, plus 4.
    let magnitude = (((mantissa * 10_000) >> shift) as u64).checked_ilog10()? as usize;
    let mut text =
        fixed_point(value, (precision + 3).checked_sub(magnitude).filter(|&decimals| decimals > 0)?);
    text.truncate(trimmed(&text).len());
    Some(text)
}

/// Formats like `%.*f`.
pub(crate) fn fixed_point(value: f64, decimals: usize) -> String {
    let Some((mantissa, shift)) = binary_fraction(value).filter(|_| (1..=20).contains(&decimals)) else {
        return format!("{value:.decimals$}");
    };
    let scaled = mantissa * 10_u128.pow(decimals as u32);
    // Ties round to even.
    let rounded = (scaled + (1 << (shift - 1)) - 1 + (scaled >> shift & 1)) >> shift;
    let mut buffer = itoa::Buffer::new();
    let digits = buffer.format(rounded);
    let (whole, fraction) = digits.split_at(digits.len().saturating_sub(decimals));
    let (sign, whole) = (if value < 0.0 { "-" } else { "" }, if whole.is_empty() { "0" } else { whole });
    [sign, whole, &".0000"[..=decimals - fraction.len()], fraction].concat()
}

fn trimmed(digits: &str) -> &str {
    if digits.contains('.') { digits.trim_end_matches('0').trim_end_matches('.') } else { digits }
}

/// Parses a number at the start of `text` like `strtod`, without skipping whitespace. Accepts decimal,
/// hexadecimal, infinity and NaN. Returns the value and its length in bytes.
pub(crate) fn leading_f64(text: &[u8]) -> Option<(f64, usize)> {
    let (negative, signs) = match text.first() {
        Some(b'-') => (true, 1),
        Some(b'+') => (false, 1),
        _ => (false, 0),
    };
    let rest = text.get(signs..)?;
    let (value, length) = if starts_with(rest, b"infinity") {
        (f64::INFINITY, 8)
    } else if starts_with(rest, b"inf") {
        (f64::INFINITY, 3)
    } else if starts_with(rest, b"nan") {
        (f64::NAN, 3 + payload(rest.get(3..).unwrap_or_default()))
    } else if let Some(found) = hexadecimal(rest) {
        found
    } else {
        decimal(rest)?
    };
    Some((if negative { -value } else { value }, signs + length))
}

fn starts_with(text: &[u8], word: &[u8]) -> bool {
    text.get(..word.len()).is_some_and(|start| start.eq_ignore_ascii_case(word))
}

/// Length of the `(...)` after `nan`.
fn payload(text: &[u8]) -> usize {
    let Some(inner) = text.strip_prefix(b"(") else { return 0 };
    let length = inner.iter().take_while(|byte| byte.is_ascii_alphanumeric() || **byte == b'_').count();
    if inner.get(length) == Some(&b')') { length + 2 } else { 0 }
}

fn digits(text: &[u8]) -> usize {
    text.iter().take_while(|byte| byte.is_ascii_digit()).count()
}

/// Length of an exponent introduced by `mark`, or 0 if it has no digits.
fn exponent(text: &[u8], mark: u8) -> usize {
    if !text.first().is_some_and(|byte| byte.eq_ignore_ascii_case(&mark)) {
        return 0;
    }
    let sign = usize::from(matches!(text.get(1), Some(b'+' | b'-')));
    match digits(text.get(1 + sign..).unwrap_or_default()) {
        0 => 0,
        found => 1 + sign + found,
    }
}

fn decimal(text: &[u8]) -> Option<(f64, usize)> {
    let whole = digits(text);
    let mut length = whole;
    let mut fraction = 0;
    if text.get(whole) == Some(&b'.') {
        fraction = digits(text.get(whole + 1..).unwrap_or_default());
        length += 1 + fraction;
    }
    if whole + fraction == 0 {
        return None;
    }
    length += exponent(text.get(length..).unwrap_or_default(), b'e');
    let number = std::str::from_utf8(text.get(..length)?).ok()?.parse().ok()?;
    Some((number, length))
}

fn hexadecimal(text: &[u8]) -> Option<(f64, usize)> {
    if !starts_with(text, b"0x") {
        return None;
    }
    let mut mantissa: u64 = 0;
    let mut power: i32 = 0;
    let mut length = 2;
    let mut seen = false;
    let mut point = false;
    while let Some(&byte) = text.get(length) {
        if byte == b'.' && !point {
            point = true;
        } else if let Some(digit) = char::from(byte).to_digit(16) {
            seen = true;
            if mantissa >> 60 == 0 {
                mantissa = (mantissa << 4) | u64::from(digit);
                power -= if point { 4 } else { 0 };
            } else {
                // Digits that no longer fit only affect rounding.
                mantissa |= u64::from(digit != 0);
                power = power.saturating_add(if point { 0 } else { 4 });
            }
        } else {
            break;
        }
        length += 1;
    }
    if !seen {
        return None;
    }
    let marked = exponent(text.get(length..).unwrap_or_default(), b'p');
    if marked > 0 {
        let power_text = text.get(length + 1..length + marked)?;
        let power_text = std::str::from_utf8(power_text).ok()?;
        let limit = if power_text.starts_with('-') { -100_000 } else { 100_000 };
        power = power.saturating_add(power_text.parse().unwrap_or(limit));
        length += marked;
    }
    // Scale in two steps, so that neither factor overflows or underflows by itself.
    let half = power.clamp(-2200, 2200) / 2;
    let rest = power.clamp(-2200, 2200) - half;
    Some((mantissa as f64 * 2f64.powi(half) * 2f64.powi(rest), length))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn doubles_are_written_as_printf_does() {
        let written = |value| general(value, 14);
        assert_eq!(written(0.0), "0");
        assert_eq!(written(-0.0), "-0");
        assert_eq!(written(0.1), "0.1");
        assert_eq!(written(100.0), "100");
        assert_eq!(written(1.0 / 3.0), "0.33333333333333");
        assert_eq!(written(1e14), "1e+14");
        assert_eq!(written(99_999_999_999_999.0), "99999999999999");
        assert_eq!(written(999_999_999_999_999.9), "1e+15");
        assert_eq!(written(0.0001), "0.0001");
        assert_eq!(written(0.000_012_5), "1.25e-05");
        assert_eq!(written(-1e100), "-1e+100");
        assert_eq!(general(123_456.0, 3), "1.23e+05");
        assert_eq!(general(0.999, 1), "1");
    }

    #[test]
    fn numbers_are_read_as_strtod_does() {
        assert_eq!(leading_f64(b"12,"), Some((12.0, 2)));
        assert_eq!(leading_f64(b"-1.5e3x"), Some((-1500.0, 6)));
        assert_eq!(leading_f64(b"1e+"), Some((1.0, 1)));
        assert_eq!(leading_f64(b"5."), Some((5.0, 2)));
        assert_eq!(leading_f64(b".5"), Some((0.5, 2)));
        assert_eq!(leading_f64(b"0x1Fp1"), Some((62.0, 6)));
        assert_eq!(leading_f64(b"0x1.8"), Some((1.5, 5)));
        assert_eq!(leading_f64(b"0x"), Some((0.0, 1)));
        assert_eq!(leading_f64(b"-InfinityX"), Some((f64::NEG_INFINITY, 9)));
        assert_eq!(leading_f64(b"1e999"), Some((f64::INFINITY, 5)));
        assert!(leading_f64(b"nan(1)]").is_some_and(|(value, length)| value.is_nan() && length == 6));
        assert_eq!(leading_f64(b"-"), None);
        assert_eq!(leading_f64(b"."), None);
    }

    #[test]
    fn the_fast_path_has_the_digits_of_the_standard_library() {
        let mut rng = crate::base::stdx::Rng::with_seed(1);
        for _ in 0..100_000 {
            let (power, precision) = (10_f64.powi(rng.i32(-4..15)), rng.usize(1..=17));
            let value = [power * rng.f64(), -power.next_down(), power, f64::from(rng.u32(..)) / 1024.0]
                [rng.usize(..4)];
            assert_eq!(fixed_point(value, precision), format!("{value:.precision$}"));
            let Some(text) = general_without_exponent(value, precision) else { continue };
            let scientific = format!("{value:.*e}", precision - 1);
            let exponent: i32 = scientific.split_once('e').unwrap().1.parse().unwrap();
            assert_eq!(text, trimmed(&format!("{value:.*}", (precision as i32 - 1 - exponent) as usize)));
        }
    }
}
