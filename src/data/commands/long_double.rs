//! Addition for INCRBYFLOAT, HINCRBYFLOAT and INCREX. Redis adds x86 `long double` values (64-bit mantissa) and
//! prints 17 decimals, so 0.1 + 0.2 is 0.3 while 1000.1 shows rounding error. Doubles would give different
//! results, and a replica must store the value that the client received. This module therefore emulates the
//! operations exactly with big integers.

use crate::base::stdx::number::read_f64;
use std::cmp::Ordering;

/// Redis' limit on the length of the number.
const TEXT_BYTES_MAX: usize = 5 * 1024;
const DECIMALS: usize = 17;
const MANTISSA_BITS: usize = 64;
/// Clamp for decimal exponents, far outside the range of a `long double`.
const EXPONENT_MAX: i64 = 20_000;
/// Valid decimal exponents of the leading digit.
const DECIMAL_EXPONENTS: std::ops::RangeInclusive<i64> = -4951..=4932;
/// Decimal digits that fit in one word of a `Big`.
const DIGITS: u32 = 9;
/// Binary exponent at which a value becomes infinite.
const EXPONENT_BINARY_MAX: i64 = 16_384;

/// Adds `value` and `increment` and formats the sum like Redis. Returns `None` if the sum is not finite. Both
/// must have been accepted by [`read_f64`].
pub(crate) fn add(value: &[u8], increment: &[u8]) -> Option<String> {
    let (a, b) = (LongDouble::parse(value)?, LongDouble::parse(increment)?);
    a.add(&b).print()
}

/// Whether the number fits in a `long double`, meaning `strtold` would not report a range error. `text` must
/// have been accepted by [`read_f64`].
pub(crate) fn is_in_range(text: &[u8]) -> bool {
    let text = String::from_utf8_lossy(text).to_ascii_lowercase();
    let text = text.trim_start_matches(['+', '-']);
    let (digits, power) = text.split_once('e').unwrap_or((text, "0"));
    let (whole, fraction) = digits.split_once('.').unwrap_or((digits, ""));
    let whole = whole.trim_start_matches('0');
    let first = match fraction.bytes().position(|digit| digit != b'0') {
        _ if !whole.is_empty() => whole.len() as i64 - 1,
        Some(zeros) => -(zeros as i64) - 1,
        None => return true,
    };
    DECIMAL_EXPONENTS.contains(&(first + power_of(power)))
}

/// Parses the exponent after the `e`, clamped to `EXPONENT_MAX`.
fn power_of(text: &str) -> i64 {
    let saturated = if text.starts_with('-') { -EXPONENT_MAX } else { EXPONENT_MAX };
    text.parse::<i64>().unwrap_or(saturated).clamp(-EXPONENT_MAX, EXPONENT_MAX)
}

/// Sign, integer mantissa and binary exponent.
#[derive(Clone)]
pub(super) struct LongDouble {
    negative: bool,
    mantissa: Big,
    exponent: i64,
}

impl PartialEq for LongDouble {
    fn eq(&self, other: &Self) -> bool {
        self.partial_cmp(other) == Some(Ordering::Equal)
    }
}

impl PartialOrd for LongDouble {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        let difference = self.add(&other.negated());
        Some(match difference.negative {
            _ if difference.mantissa.bits() == 0 => Ordering::Equal,
            true => Ordering::Less,
            false => Ordering::Greater,
        })
    }
}

impl LongDouble {
    /// The largest finite value.
    pub(crate) fn largest() -> LongDouble {
        let exponent = EXPONENT_BINARY_MAX - MANTISSA_BITS as i64;
        LongDouble { negative: false, mantissa: Big::from(u64::MAX), exponent }
    }

    /// Represents infinity by a value that no sum of two finite values reaches.
    pub(crate) fn parse_with_infinity(text: &[u8]) -> Option<LongDouble> {
        if read_f64(text)?.is_infinite() && !text.iter().any(u8::is_ascii_digit) {
            let exponent = EXPONENT_BINARY_MAX + 2;
            return Some(LongDouble { negative: text.starts_with(b"-"), mantissa: Big::from(1), exponent });
        }
        LongDouble::parse(text)
    }

    pub(crate) fn is_infinite(&self) -> bool {
        self.mantissa.bits() > 0 && self.mantissa.bits() as i64 + self.exponent > EXPONENT_BINARY_MAX
    }

    pub(crate) fn negated(&self) -> LongDouble {
        LongDouble { negative: !self.negative, ..self.clone() }
    }

    fn parse(text: &[u8]) -> Option<LongDouble> {
        if text.len() >= TEXT_BYTES_MAX || read_f64(text).is_none_or(|value| value.is_nan()) {
            return None;
        }
        let text = std::str::from_utf8(text).ok()?.to_ascii_lowercase();
        let (negative, text) = match text.strip_prefix('-') {
            Some(rest) => (true, rest),
            None => (false, text.strip_prefix('+').unwrap_or(&text)),
        };
        if let Some(digits) = text.strip_prefix("0x") {
            let mantissa = Big::from(u64::from_str_radix(digits, 16).ok()?);
            return Some(LongDouble { negative, mantissa, exponent: 0 });
        }
        let (digits, power) = text.split_once('e').unwrap_or((text, "0"));
        let (whole, fraction) = digits.split_once('.').unwrap_or((digits, ""));
        let mut mantissa = Big::default();
        for digit in whole.bytes().chain(fraction.bytes()) {
            // Returns `None` for "inf".
            let digit = char::from(digit).to_digit(10)?;
            mantissa.multiply_add(10, digit);
        }
        let power = power_of(power) - fraction.len() as i64;
        let mut number = LongDouble { negative, mantissa, exponent: 0 };
        if power >= 0 {
            steps(power).for_each(|step| number.mantissa.multiply_add(step, 0));
            number.round(false);
        } else {
            // Shift far enough for the quotient to fill the mantissa. The remainder only indicates whether
            // the division was exact.
            let shift = (-power as usize) * 10 / 3 + MANTISSA_BITS + 2;
            number.mantissa.shift_left(shift);
            number.exponent -= shift as i64;
            let mut inexact = false;
            for step in steps(-power) {
                inexact |= number.mantissa.divide(step) != 0;
            }
            number.round(inexact);
        }
        Some(number)
    }

    /// Rounds to 64 bits, to nearest with ties to even. `inexact` means the true value is slightly larger
    /// than the mantissa.
    fn round(&mut self, inexact: bool) {
        let bits = self.mantissa.bits();
        if bits <= MANTISSA_BITS {
            return;
        }
        let drop = bits - MANTISSA_BITS;
        self.mantissa.shift_right_rounding(drop, inexact);
        self.exponent += drop as i64;
    }

    pub(crate) fn add(&self, other: &LongDouble) -> LongDouble {
        let exponent = self.exponent.min(other.exponent);
        let aligned = |number: &LongDouble| {
            let mut mantissa = number.mantissa.clone();
            mantissa.shift_left((number.exponent - exponent) as usize);
            mantissa
        };
        let (a, b) = (aligned(self), aligned(other));
        let (negative, mantissa) = if self.negative == other.negative {
            (self.negative, a.plus(&b))
        } else if a.compare(&b) != Ordering::Less {
            (self.negative, a.minus(&b))
        } else {
            (other.negative, b.minus(&a))
        };
        let mut sum = LongDouble { negative, mantissa, exponent };
        sum.round(false);
        sum
    }

    /// Returns `None` for infinity.
    pub(crate) fn print(&self) -> Option<String> {
        if self.is_infinite() {
            return None;
        }
        let mut units = self.mantissa.clone();
        (0..DECIMALS).for_each(|_| units.multiply_add(10, 0));
        match usize::try_from(self.exponent) {
            Ok(shift) => units.shift_left(shift),
            Err(_) => units.shift_right_rounding(self.exponent.unsigned_abs() as usize, false),
        }
        let digits = format!("{:0>width$}", units.decimal(), width = DECIMALS + 1);
        let (whole, fraction) = digits.split_at(digits.len() - DECIMALS);
        let fraction = fraction.trim_end_matches('0');
        let point = if fraction.is_empty() { "" } else { "." };
        let text = format!("{whole}{point}{fraction}");
        Some(if self.negative && text != "0" { format!("-{text}") } else { text })
    }
}

/// Factors whose product is this power of ten.
fn steps(power: i64) -> impl Iterator<Item = u32> {
    let (many, rest) = (power / i64::from(DIGITS), power % i64::from(DIGITS));
    (0..many).map(|_| 10u32.pow(DIGITS)).chain(std::iter::once(10u32.pow(rest as u32)))
}

/// An unsigned big integer in 32-bit words, least significant first, without leading zero words.
#[derive(Clone, Default)]
struct Big(Vec<u32>);

impl From<u64> for Big {
    fn from(value: u64) -> Self {
        let mut big = Big(vec![value as u32, (value >> 32) as u32]);
        big.trim();
        big
    }
}

impl Big {
    fn trim(&mut self) {
        while self.0.last() == Some(&0) {
            self.0.pop();
        }
    }

    fn bits(&self) -> usize {
        self.0.last().map_or(0, |top| self.0.len() * 32 - top.leading_zeros() as usize)
    }

    fn bit(&self, at: usize) -> bool {
        self.0.get(at / 32).is_some_and(|word| word >> (at % 32) & 1 == 1)
    }

    fn multiply_add(&mut self, factor: u32, addend: u32) {
        let mut carry = u64::from(addend);
        for word in &mut self.0 {
            carry += u64::from(*word) * u64::from(factor);
            *word = carry as u32;
            carry >>= 32;
        }
        if carry > 0 {
            self.0.push(carry as u32);
        }
    }

    /// Divides in place and returns the remainder.
    fn divide(&mut self, divisor: u32) -> u32 {
        let mut rest = 0u64;
        for word in self.0.iter_mut().rev() {
            rest = rest << 32 | u64::from(*word);
            *word = (rest / u64::from(divisor)) as u32;
            rest %= u64::from(divisor);
        }
        self.trim();
        rest as u32
    }

    fn shift_left(&mut self, by: usize) {
        if self.0.is_empty() {
            return;
        }
        let mut words = vec![0; by / 32];
        let mut carry = 0u64;
        for &word in &self.0 {
            carry |= u64::from(word) << (by % 32);
            words.push(carry as u32);
            carry >>= 32;
        }
        words.push(carry as u32);
        self.0 = words;
        self.trim();
    }

    fn shift_right_rounding(&mut self, by: usize, inexact: bool) {
        if by == 0 {
            return;
        }
        let half = self.bit(by - 1);
        let below = half && (inexact || (0..by - 1).any(|at| self.bit(at)));
        let mut words = Vec::new();
        for at in by / 32..self.0.len() {
            let high = u64::from(self.0.get(at + 1).copied().unwrap_or(0));
            words.push((((high << 32) | u64::from(self.0[at])) >> (by % 32)) as u32);
        }
        self.0 = words;
        self.trim();
        if half && (below || self.bit(0)) {
            self.multiply_add(1, 1);
        }
    }

    fn plus(&self, other: &Big) -> Big {
        let mut carry = 0u64;
        let mut words = Vec::new();
        for at in 0..self.0.len().max(other.0.len()) {
            carry += u64::from(self.0.get(at).copied().unwrap_or(0));
            carry += u64::from(other.0.get(at).copied().unwrap_or(0));
            words.push(carry as u32);
            carry >>= 32;
        }
        words.push(carry as u32);
        let mut sum = Big(words);
        sum.trim();
        sum
    }

    /// `other` must not be larger.
    fn minus(&self, other: &Big) -> Big {
        let mut borrow = 0i64;
        let mut words = Vec::new();
        for (at, &word) in self.0.iter().enumerate() {
            let value = i64::from(word) - i64::from(other.0.get(at).copied().unwrap_or(0)) + borrow;
            borrow = value >> 32;
            words.push(value as u32);
        }
        let mut difference = Big(words);
        difference.trim();
        difference
    }

    fn compare(&self, other: &Big) -> Ordering {
        self.0.len().cmp(&other.0.len()).then_with(|| self.0.iter().rev().cmp(other.0.iter().rev()))
    }

    fn decimal(&self) -> String {
        let mut rest = self.clone();
        let mut groups = Vec::new();
        while !rest.0.is_empty() {
            groups.push(rest.divide(1_000_000_000));
        }
        let Some(first) = groups.pop() else { return "0".to_owned() };
        groups.iter().rev().fold(first.to_string(), |text, group| format!("{text}{group:09}"))
    }
}

#[cfg(test)]
mod tests {
    use super::add;

    #[test]
    fn sums_match_long_double() {
        for (a, b, sum) in [
            ("0.1", "0.2", "0.3"),
            ("10.50", "0.1", "10.6"),
            ("5.0e3", "2.0e2", "5200"),
            ("-1", "1", "0"),
            ("1", "-1.5", "-0.5"),
            ("3.0", "0", "3"),
            ("0x10", "1", "17"),
            ("9223372036854775807", "-3.75", "9223372036854775803"),
            ("-9223372036854775808", "1.25", "-9223372036854775807"),
            ("-9223372036854775808", "-3.75", "-9223372036854775812"),
        ] {
            assert_eq!(add(a.as_bytes(), b.as_bytes()).as_deref(), Some(sum), "{a} + {b}");
        }
        assert_eq!(add(b"inf", b"1"), None);
        assert!(add(b"1e4932", b"1e4932").is_none(), "past the largest");
    }
}
