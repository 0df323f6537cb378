//! Decimals as Avro and Confluent's Protobuf type store them: an integer in two's complement, and a scale.
//!
//! Invariant: no digit is ever rounded.

use std::cmp::Ordering;

use crate::encode_error::EncodeResult;
use crate::heap_size::heap_size_of_fields;
use crate::node::JsonNode;

/// About 150 digits. Longer decimals show as base64, because the conversion takes quadratic time.
pub const BYTES_MAX: usize = 64;
const DIGITS_MAX: usize = 155;

/// The number `digits` times ten to the power of minus `scale`.
pub struct BigDecimal {
    is_negative: bool,
    /// From 0 to 9, the highest first. Zero has none.
    digits: Vec<u8>,
    pub scale: i32,
}

heap_size_of_fields!(BigDecimal { digits; is_negative, scale });

impl BigDecimal {
    pub fn from_json(node: &JsonNode) -> EncodeResult<Self> {
        let parsed = match node {
            JsonNode::Number(text) => Self::parse(text),
            _ => None,
        };
        parsed.ok_or_else(|| node.mismatch_error(format!("a number of up to {DIGITS_MAX} digits")))
    }

    /// `text` is a JSON number.
    fn parse(text: &str) -> Option<Self> {
        let (number, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
        let fraction = number.split_once('.').unwrap_or_default().1;
        let digits = number.bytes().filter(u8::is_ascii_digit);
        let digits = Vec::from_iter(
            digits
                .map(|digit| digit - b'0')
                .skip_while(|digit| *digit == 0),
        );
        let scale = i32::try_from(fraction.len())
            .ok()?
            .checked_sub(exponent.parse().ok()?)?;
        (digits.len() <= DIGITS_MAX).then_some(Self {
            is_negative: number.starts_with('-'),
            digits,
            scale,
        })
    }

    /// The same number with this scale. `None` if it would lose a digit, or get too many.
    pub fn with_scale(mut self, scale: i32) -> Option<Self> {
        if !self.digits.is_empty() {
            let count = self.digits.len() as i64 + i64::from(scale) - i64::from(self.scale);
            let count = usize::try_from(count)
                .ok()
                .filter(|count| *count <= DIGITS_MAX)?;
            if self.digits.iter().skip(count).any(|digit| *digit != 0) {
                return None;
            }
            self.digits.resize(count, 0);
        }
        Some(Self { scale, ..self })
    }

    pub fn precision(&self) -> usize {
        self.digits.len().max(1)
    }

    /// The digits as one integer.
    pub fn unscaled(&self) -> Option<i128> {
        let sign = if self.is_negative { -1 } else { 1 };
        self.digits.iter().try_fold(0_i128, |number, digit| {
            number
                .checked_mul(10)?
                .checked_add(sign * i128::from(*digit))
        })
    }

    pub fn compare(&self, other: &Self) -> Ordering {
        let sign = |number: &Self| match number.digits.is_empty() {
            true => 0,
            false if number.is_negative => -1,
            false => 1,
        };
        let size = |number: &Self| number.digits.len() as i64 - i64::from(number.scale);
        let by_size = size(self).cmp(&size(other));
        let by_size =
            by_size.then_with(|| self.significant_digits().cmp(other.significant_digits()));
        match (sign(self), sign(other)) {
            (1, 1) => by_size,
            (-1, -1) => by_size.reverse(),
            (own, other) => own.cmp(&other),
        }
    }

    pub fn is_integer(&self) -> bool {
        self.digits.is_empty() || self.exponent() >= 0
    }

    /// False if the divisor is zero or has more than 36 significant digits.
    pub fn is_multiple_of(&self, divisor: &Self) -> bool {
        if !(1..=36).contains(&divisor.significant_digits().len()) {
            return false;
        }
        let append = |number: u128, digit: &u8| number * 10 + u128::from(*digit);
        let modulus = divisor.significant_digits().iter().fold(0, append);
        let Ok(zeros) = usize::try_from(self.exponent() - divisor.exponent()) else {
            return self.digits.is_empty();
        };
        // A zero adds the factors 2 and 5, and the modulus has fewer than 128 of each.
        let digits = self
            .significant_digits()
            .iter()
            .chain(std::iter::repeat_n(&0, zeros.min(128)));
        digits.fold(0, |rest, digit| append(rest, digit) % modulus) == 0
    }

    /// The digits without the zeros at their end.
    fn significant_digits(&self) -> &[u8] {
        let last = self.digits.iter().rposition(|digit| *digit != 0);
        &self.digits[..last.map_or(0, |last| last + 1)]
    }

    /// The power of ten of the last significant digit.
    fn exponent(&self) -> i64 {
        (self.digits.len() - self.significant_digits().len()) as i64 - i64::from(self.scale)
    }

    /// A text that is the same for equal numbers.
    pub fn canonical_text(self) -> String {
        let Some(last) = self.digits.iter().rposition(|digit| *digit != 0) else {
            return "0".to_owned();
        };
        let digits = String::from_iter(
            self.digits[..=last]
                .iter()
                .map(|digit| char::from(b'0' + digit)),
        );
        let exponent = (self.digits.len() - 1 - last) as i64 - i64::from(self.scale);
        format!(
            "{}{digits}e{exponent}",
            if self.is_negative { "-" } else { "" }
        )
    }

    /// Big-endian, in as few bytes as possible.
    pub fn to_be_bytes(&self) -> Vec<u8> {
        // The lowest byte comes first. A byte holds more than two digits, so the last one is left for the sign.
        let mut bytes = vec![0_u8; self.digits.len() / 2 + 2];
        let sign = if self.is_negative { -1 } else { 1 };
        for digit in &self.digits {
            let mut carry = sign * i32::from(*digit);
            for byte in &mut bytes {
                carry += i32::from(*byte) * 10;
                *byte = carry as u8;
                carry >>= 8;
            }
        }
        while matches!(bytes[..], [.., 0..=0x7f, 0] | [.., 0x80..=0xff, 0xff]) {
            bytes.pop();
        }
        bytes.reverse();
        bytes
    }
}

/// Prints a big-endian number in two's complement, with `scale` digits after the point.
pub fn format_unscaled(bytes: &[u8], scale: usize) -> String {
    let is_negative = bytes.first().is_some_and(|first| *first >= 0x80);
    // The lowest digit comes first.
    let mut digits = vec![0; scale + 1];
    let mut multiply_add = |factor: u32, mut carry: u32| {
        for digit in &mut digits {
            carry += *digit * factor;
            (*digit, carry) = (carry % 10, carry / 10);
        }
        while carry > 0 {
            digits.push(carry % 10);
            carry /= 10;
        }
    };
    for byte in bytes {
        multiply_add(256, u32::from(if is_negative { !byte } else { *byte }));
    }
    multiply_add(1, is_negative.into());
    let mut text = String::from(if is_negative { "-" } else { "" });
    text.extend(
        digits
            .iter()
            .rev()
            .filter_map(|digit| char::from_digit(*digit, 10)),
    );
    if scale > 0 {
        text.insert(text.len() - scale, '.');
    }
    text
}
