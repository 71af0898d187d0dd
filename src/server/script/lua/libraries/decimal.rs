//! Exact shortcuts for the short decimal numbers that are common in JSON. They rest on two facts: a double
//! holds any 15 decimal digits, and dividing two exactly represented doubles rounds correctly.

use crate::base::stdx::c_number;

const DIGITS_MAX: usize = 15;
const POWERS: [f64; DIGITS_MAX + 1] =
    [1e0, 1e1, 1e2, 1e3, 1e4, 1e5, 1e6, 1e7, 1e8, 1e9, 1e10, 1e11, 1e12, 1e13, 1e14, 1e15];

/// Appends `value` as `%.{precision}g`.
pub(super) fn write(out: &mut Vec<u8>, value: f64, precision: usize) {
    let Some((digits, places)) = short_digits(value.abs(), precision) else {
        return out.extend_from_slice(c_number::general(value, precision).as_bytes());
    };
    if value.is_sign_negative() {
        out.push(b'-');
    }
    let mut buffer = itoa::Buffer::new();
    let digits = buffer.format(digits).as_bytes();
    let (whole, fraction) = digits.split_at(digits.len().saturating_sub(places));
    out.extend_from_slice(if whole.is_empty() { b"0" } else { whole });
    if let Some(last) = fraction.iter().rposition(|&digit| digit != b'0') {
        out.push(b'.');
        out.resize(out.len() + places - fraction.len(), b'0');
        out.extend_from_slice(&fraction[..=last]);
    }
}

/// The digits and the number of decimal places of a magnitude that `precision` digits represent exactly, and
/// that is written without an exponent.
fn short_digits(magnitude: f64, precision: usize) -> Option<(i64, usize)> {
    let limit = *POWERS.get(precision)?;
    let whole = magnitude as i64;
    if magnitude < limit && whole as f64 == magnitude {
        return Some((whole, 0));
    }
    if !(1e-4..limit).contains(&magnitude) {
        return None;
    }
    let places = precision - POWERS.iter().take_while(|&&power| power <= magnitude).count();
    let digits = (magnitude * POWERS[places] + 0.5) as i64;
    (digits as f64 / POWERS[places] == magnitude).then_some((digits, places))
}

/// Parses a number at the start of `text` like `strtod`. Returns the value and its length in bytes.
pub(super) fn read(text: &[u8]) -> Option<(f64, usize)> {
    read_short(text).or_else(|| c_number::leading_f64(text))
}

fn read_short(text: &[u8]) -> Option<(f64, usize)> {
    let is_negative = text.first() == Some(&b'-');
    let (mut length, mut digits, mut count, mut point) = (usize::from(is_negative), 0i64, 0, None);
    loop {
        match text.get(length) {
            Some(&digit @ b'0'..=b'9') if count < DIGITS_MAX => {
                digits = digits * 10 + i64::from(digit - b'0');
                count += 1;
            }
            Some(b'.') if point.is_none() => point = Some(count),
            // More digits, an exponent, or a hexadecimal number.
            Some(byte) if byte.is_ascii_alphanumeric() => return None,
            _ => break,
        }
        length += 1;
    }
    let magnitude = digits as f64 / POWERS[count - point.unwrap_or(count)];
    (count > 0).then_some((if is_negative { -magnitude } else { magnitude }, length))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shortcuts_agree_with_the_general_conversions() {
        let mut rng = fastrand::Rng::with_seed(1);
        let edges =
            [0.0, -0.0, 1e-4, 9.9999e-5, 0.999_999_999_999_999_9, 99_999_999_999_999.5, 1e14, f64::NAN];
        let random = std::iter::repeat_with(|| {
            let limit = 10i64.pow(rng.u32(1..18));
            rng.i64(-limit..=limit) as f64 / 10f64.powi(rng.i32(0..20))
        });
        for value in edges.into_iter().chain(random.take(5_000)) {
            for precision in [1, 2, 7, 13, 14] {
                let mut text = Vec::new();
                write(&mut text, value, precision);
                assert_eq!(String::from_utf8_lossy(&text), c_number::general(value, precision), "{value:e}");
            }
            let bits = |(value, length): (f64, usize)| (value.to_bits(), length);
            for text in
                [format!("{value},"), format!("{value}.5"), format!("{value}e1"), format!("0{value}x")]
            {
                let text = text.as_bytes();
                assert_eq!(read(text).map(bits), c_number::leading_f64(text).map(bits), "{value}");
            }
        }
        for text in ["-", ".", "-.", "", "5.", ".5", "0x1F", "-inf", "+1"] {
            assert_eq!(read(text.as_bytes()), c_number::leading_f64(text.as_bytes()), "{text}");
        }
    }
}
