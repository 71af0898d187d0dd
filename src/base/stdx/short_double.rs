//! Formats doubles as Redis 7.2 and later do. The digits come from Loitsch's Grisu2 algorithm. They always parse
//! back to the same double, but for about one value in a thousand they are not the shortest or closest digits,
//! so Rust's own formatting would give other replies.

/// Whole numbers up to this magnitude are printed as integers.
const INTEGER_MAX: f64 = (i64::MAX / 2) as f64;
/// The table holds every eighth power of ten, starting with this one.
const FIRST_POWER: i32 = -348;
const POWER_STEP: i32 = 8;
const POWER_COUNT: usize = 87;
/// Binary exponents at which the integer part of a scaled value fits in 32 bits.
const SCALED_EXPONENTS: std::ops::RangeInclusive<i32> = -60..=-32;

/// `mantissa * 2^exponent`.
#[derive(Clone, Copy)]
struct Binary {
    mantissa: u64,
    exponent: i32,
}

static POWERS_OF_TEN: [Binary; POWER_COUNT] = {
    let mut powers = [Binary { mantissa: 0, exponent: 0 }; POWER_COUNT];
    let mut index = 0;
    while index < POWER_COUNT {
        powers[index] = power_of_ten(FIRST_POWER + index as i32 * POWER_STEP);
        index += 1;
    }
    powers
};

/// Computed with 124 bits, so the accumulated error does not reach the 64 bits that are kept.
const fn power_of_ten(mut power: i32) -> Binary {
    let (mut mantissa, mut exponent) = (1u128 << 123, -123);
    while power != 0 {
        mantissa = if power > 0 { mantissa * 10 } else { (mantissa << 4) / 10 };
        exponent -= if power > 0 { 0 } else { 4 };
        let excess = 4 - mantissa.leading_zeros();
        mantissa >>= excess;
        exponent += excess as i32;
        power -= power.signum();
    }
    Binary { mantissa: ((mantissa + (1 << 59)) >> 60) as u64, exponent: exponent + 60 }
}

/// Selects the power of ten that scales a value with this binary exponent. Two powers can qualify, so the
/// start of the search decides some results.
fn scale_for(exponent: i32) -> (Binary, i32) {
    let estimate = (f64::from(-(exponent + POWER_COUNT as i32)) * std::f64::consts::LOG10_2) as i32;
    let mut index = (estimate - FIRST_POWER) / POWER_STEP;
    loop {
        let power = POWERS_OF_TEN[index as usize];
        let scaled = exponent + power.exponent + 64;
        if SCALED_EXPONENTS.contains(&scaled) {
            return (power, FIRST_POWER + index * POWER_STEP);
        }
        index += if scaled < *SCALED_EXPONENTS.start() { 1 } else { -1 };
    }
}

/// Returns `(digits, power)` such that `digits * 10^power` parses to `value`, which must be finite and positive.
fn decimal(value: f64) -> (u64, i32) {
    let (fraction, biased) = (value.to_bits() & ((1 << 52) - 1), (value.to_bits() >> 52) as i32);
    let (mantissa, exponent) =
        if biased == 0 { (fraction, -1074) } else { (fraction | 1 << 52, biased - 1075) };
    // In quarters of the last place: the value, and the midpoints to its neighbours.
    let center = mantissa << 2;
    let (lower, upper) = (center - if mantissa == 1 << 52 { 1 } else { 2 }, center + 2);
    let shift = upper.leading_zeros();
    let exponent = exponent - 2 - shift as i32;
    let (scale, scale_power) = scale_for(exponent);
    let scaled = |n: u64| ((u128::from(n << shift) * u128::from(scale.mantissa) + (1 << 63)) >> 64) as u64;
    // The interval shrinks by the rounding error of the multiplication.
    let (lower, center, upper) = (scaled(lower) + 1, scaled(center), scaled(upper) - 1);
    let one = 1u128 << -(exponent + scale.exponent + 64);

    // Find the coarsest decimal place at which `upper`, truncated, stays inside the interval.
    let (mut width, mut above_center) = (u128::from(upper - lower), u128::from(upper - center));
    let (mut rest, mut place, mut power) = (u128::from(upper), one * 1_000_000_000, 9);
    let mut digits = 0;
    loop {
        digits = digits * 10 + (rest / place) as u64;
        rest %= place;
        if rest < width || rest == width && power >= 0 {
            break;
        }
        if power > 0 {
            place /= 10;
        } else {
            (rest, width, above_center) = (rest * 10, width * 10, above_center * 10);
        }
        power -= 1;
    }
    // Step down while that stays inside the interval and comes closer to the value.
    while rest + place <= width && (rest + place).abs_diff(above_center) < rest.abs_diff(above_center) {
        digits -= 1;
        rest += place;
    }
    (digits, power - scale_power)
}

/// `0.1`, `1234.5`, `1.5e-7`, `1e+20`, `inf`.
pub(crate) fn format(value: f64) -> String {
    let sign = if value.is_sign_negative() { "-" } else { "" };
    let mut buffer = itoa::Buffer::new();
    let magnitude = value.abs();
    if value.is_nan() {
        return "nan".into();
    } else if value.is_infinite() {
        return [sign, "inf"].concat();
    } else if magnitude <= INTEGER_MAX && magnitude == magnitude.trunc() {
        return [sign, buffer.format(magnitude as u64)].concat();
    }
    let (digits, power) = decimal(magnitude);
    let digits = buffer.format(digits);
    let zeros = |count: i32| "0".repeat(count.unsigned_abs() as usize);
    // Number of digits before the decimal point. Negative if zeros follow the point.
    let point = digits.len() as i32 + power;
    if (0..8).contains(&power) {
        [sign, digits, &zeros(power)].concat()
    } else if power < 0 && (power > -7 || (point - 1).abs() < 4) {
        match usize::try_from(point) {
            Ok(point @ 1..) => [sign, &digits[..point], ".", &digits[point..]].concat(),
            _ => [sign, "0.", &zeros(point), digits].concat(),
        }
    } else {
        let (first, rest) = digits.split_at(1);
        format!("{sign}{first}{}{rest}e{:+}", if rest.is_empty() { "" } else { "." }, point - 1)
    }
}

#[cfg(test)]
mod tests {
    use super::format;
    use crate::base::stdx::Rng;

    #[test]
    fn layout_matches_redis() {
        let texts = "0 -0 0.1 -1234567.125 0.00001 1.234e-6 1.234567891234e-4 1e-7 100000000000000000 5e+18 \
                     12345678901234568000000 1.2345e+25 5e-324 1.7976931348623157e+308 inf -inf nan";
        for text in texts.split_whitespace() {
            assert_eq!(format(text.parse().unwrap()), text);
        }
    }

    #[test]
    fn every_double_parses_back() {
        let mut rng = Rng::with_seed(1);
        let powers_of_two = (1..2047).map(|exponent| exponent << 52).chain((0..52).map(|bit| 1 << bit));
        for value in powers_of_two.chain((0..50_000).map(|_| rng.u64(..))).map(f64::from_bits) {
            assert!(value.is_nan() || format(value).parse() == Ok(value), "{value:e}");
        }
    }
}
