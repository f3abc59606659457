//! Keeps the numbers of a history exact. The parsers of JSON and EDN round a number to 64 bits, or
//! refuse it. So before they see a text, each number other than a small integer is moved into a
//! table, and a large integer that *stands for* it takes its place.

use clojure_reader::edn::{self, Edn};
use serde_json::Number;

use super::syntax::Syntax;

/// An integer with up to this many digits stays in the text.
const SMALL_DIGITS_MAX: usize = 15;
/// Stands for the first number of the table.
const FIRST: u64 = 10_u64.pow(SMALL_DIGITS_MAX as u32);
/// A numeral that would need more zeros than this has an exponent.
const ZEROS_MAX: i128 = 40;

/// The numerals that were taken out of a text. Equal numbers have the same numeral.
#[derive(Default)]
pub(super) struct Numbers(Vec<String>);

impl Numbers {
    /// The text with stand-ins for its numbers. It has the same lines.
    pub fn extract(&mut self, text: &str, syntax: Syntax) -> String {
        replace_tokens(text, syntax, |token| {
            let numeral = match syntax {
                _ if is_small(token) => None,
                Syntax::Json => is_json(token).then(|| decimal(token))?,
                Syntax::Edn => edn_numeral(token),
            };
            Some(self.add(numeral?).to_string())
        })
    }

    /// The stand-in for a word that is a decimal integer of any size.
    pub fn integer(&mut self, word: &str) -> Option<u64> {
        Some(self.add(decimal(word).filter(|_| is_integer(word))?))
    }

    fn add(&mut self, numeral: String) -> u64 {
        self.0.push(numeral);
        FIRST + self.0.len() as u64 - 1
    }

    fn stood_for(&self, stand_in: u64) -> Option<String> {
        let index = usize::try_from(stand_in.checked_sub(FIRST)?).ok()?;
        self.0.get(index).cloned()
    }

    /// The exact value of a parsed number, in JSON. `None` if the parser may have rounded it.
    pub fn numeral(&self, number: &Number) -> Option<String> {
        let extracted = number.as_u64().and_then(|n| self.stood_for(n));
        extracted.or_else(|| (!number.is_f64()).then(|| number.to_string()))
    }

    /// JSON with the numerals in place of their stand-ins, for a message.
    pub fn restore(&self, json: &str) -> String {
        replace_tokens(json, Syntax::Json, |token| {
            self.stood_for(token.parse().ok()?)
        })
    }
}

/// Whether the word consists of digits, after an optional sign.
pub(super) fn is_integer(word: &str) -> bool {
    is_digits(word.strip_prefix(['-', '+']).unwrap_or(word))
}

fn is_digits(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit())
}

/// `serde_json` reads `-0` as a float.
fn is_small(token: &str) -> bool {
    is_integer(token) && token.len() <= SMALL_DIGITS_MAX && token != "-0"
}

/// Whether JSON allows this spelling of a number. The parser reports any other.
fn is_json(token: &str) -> bool {
    let unsigned = token.strip_prefix('-').unwrap_or(token);
    let mantissa = unsigned.split(['e', 'E']).next().unwrap_or_default();
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, "0"));
    is_digits(whole) && is_digits(fraction) && (whole == "0" || !whole.starts_with('0'))
}

/// `N` and `M` ask for arbitrary precision. An integer may have a radix: `0x1f`, `2r101`.
fn edn_numeral(token: &str) -> Option<String> {
    let in_radix = || match edn::read_string(token) {
        Ok(Edn::Int(integer)) => Some(integer.to_string()),
        _ => None,
    };
    decimal(token.strip_suffix(['N', 'M']).unwrap_or(token)).or_else(in_radix)
}

/// The one spelling of a decimal number: `1000` for `1e3` and `1000.0`.
fn decimal(token: &str) -> Option<String> {
    let (mantissa, exponent) = token.split_once(['e', 'E']).unwrap_or((token, "0"));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let all = format!("{whole}{fraction}");
    if !is_integer(whole) || !is_integer(&all) {
        return None;
    }
    let significant = all.trim_start_matches(['-', '+', '0']);
    let digits = significant.trim_end_matches('0');
    // The number is `digits` times ten to the `power`.
    let power = i128::from(exponent.parse::<i64>().ok()?) - fraction.len() as i128
        + (significant.len() - digits.len()) as i128;
    let before_point = digits.len() as i128 + power;
    let sign = if token.starts_with('-') { "-" } else { "" };
    let zeros = |count: i128| "0".repeat(count as usize);
    Some(if digits.is_empty() {
        "0".to_owned()
    } else if power > ZEROS_MAX || before_point < -ZEROS_MAX {
        format!("{sign}{digits}e{power}")
    } else if power >= 0 {
        format!("{sign}{digits}{}", zeros(power))
    } else if before_point > 0 {
        let (whole, fraction) = digits.split_at(before_point as usize);
        format!("{sign}{whole}.{fraction}")
    } else {
        format!("{sign}0.{}{digits}", zeros(-before_point))
    })
}

/// Offers `replace` each token that begins like a number, outside of strings and comments.
fn replace_tokens(
    text: &str,
    syntax: Syntax,
    mut replace: impl FnMut(&str) -> Option<String>,
) -> String {
    let ends_token = |c: char| {
        c.is_whitespace() || ",;\"[](){}".contains(c) || c == ':' && syntax == Syntax::Json
    };
    let mut replaced = String::with_capacity(text.len());
    let mut rest = text;
    while let Some(first) = rest.chars().next() {
        let until = |from: usize, is_end: &dyn Fn(char) -> bool| {
            rest[from..].find(is_end).map_or(rest.len(), |at| from + at)
        };
        let len = match first {
            '"' => string_len(rest),
            ';' => until(0, &|c| c == '\n' || c == '\r'),
            // A character, which may be a quote or a bracket.
            '\\' => until(rest.chars().take(2).map(char::len_utf8).sum(), &ends_token),
            '#' if rest.starts_with("#_") => 2,
            _ if ends_token(first) => first.len_utf8(),
            _ => until(0, &ends_token),
        };
        let (token, after) = rest.split_at(len);
        let unsigned = token.strip_prefix(['-', '+']).unwrap_or(token);
        let is_numeric = unsigned.starts_with(|c: char| c.is_ascii_digit());
        let new = is_numeric.then(|| replace(token)).flatten();
        replaced += new.as_deref().unwrap_or(token);
        rest = after;
    }
    replaced
}

/// The length of the string at the beginning of the text, with its quotes.
fn string_len(text: &str) -> usize {
    let mut bytes = text.bytes().enumerate().skip(1);
    while let Some((at, byte)) = bytes.next() {
        match byte {
            b'\\' => drop(bytes.next()),
            b'"' => return at + 1,
            _ => {}
        }
    }
    text.len()
}
