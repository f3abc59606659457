//! Writes and reads the fields of one line of a plan, such as `nodes=3 heal=core`.
//!
//! Each kind of line implements [`Line`]: its `visit` names all fields once, with their bounds. A
//! [`Printer`] then writes them, and a [`Reader`] reads and checks them.

use std::ops::RangeInclusive;

use super::problem::{Problem, quote};
use super::words::Word;

/// The data of one line.
pub(super) trait Line {
    fn visit(&mut self, v: &mut impl Visit);
}

/// The lowest and the highest value of a number.
pub(super) type Bounds = RangeInclusive<u64>;

/// The types of numbers in a plan.
pub(super) trait Number: Copy + Into<u64> + TryFrom<u64> {}
impl Number for u32 {}
impl Number for u64 {}

/// A visitor, with one method for each kind of field. By default, each ignores its field.
#[allow(unused_variables)]
pub(super) trait Visit {
    /// A field identified by its position. `what` names it in errors.
    fn word<T: Word>(&mut self, what: &'static str, value: &mut T) {}
    /// All further fields without a key, at least one.
    fn words<T: Word>(&mut self, what: &'static str, values: &mut Vec<T>) {}
    /// `key=word`. If it is left out, `value` keeps its default.
    fn key<T: Word>(&mut self, key: &'static str, value: &mut T) {}
    /// `key=word`. If it is left out, the value is `None`.
    fn option<T: Word>(&mut self, key: &'static str, value: &mut Option<T>) {}
    /// `key=7`. If it is left out, `value` keeps its default.
    fn number<N: Number>(&mut self, key: &'static str, value: &mut N, allowed: Bounds) {}
    /// `key=5`, a set of bits.
    fn bits(&mut self, key: &'static str, value: &mut u64) {
        self.number(key, value, 0..=u64::MAX);
    }
    /// `key=5..7`, both included. If it is left out, `min` and `max` keep their defaults.
    fn span(&mut self, key: &'static str, min: &mut u64, max: &mut u64, allowed: Bounds) {}
    /// A word without a value, which is present or not.
    fn flag(&mut self, name: &'static str, value: &mut bool) {}
    /// Makes parsing fail if the key is missing. Call it before visiting that field.
    fn require(&mut self, key: &'static str) {}
    /// Like `number`, but it must not be left out.
    fn required_number<N: Number>(&mut self, key: &'static str, value: &mut N, allowed: Bounds) {
        self.require(key);
        self.number(key, value, allowed);
    }
    /// Whether the line being parsed has this key, and no field has consumed it yet.
    fn has_key(&self, key: &'static str) -> bool {
        false
    }
}

/// The fields of `line`, each in its text form.
pub(super) fn print<L: Line + Clone>(line: &L) -> Vec<String> {
    let mut printer = Printer { fields: Vec::new() };
    line.clone().visit(&mut printer);
    printer.fields
}

/// The fields of `line` that differ from the defaults. They are compared as text, not by position,
/// because an unset flag prints nothing. No flag may be set by default: a plan could not unset it.
pub(super) fn changed<L: Line + Clone + Default>(line: &L) -> Vec<String> {
    changed_from(line, &L::default())
}

pub(super) fn changed_from<L: Line + Clone>(line: &L, defaults: &L) -> Vec<String> {
    let defaults = print(defaults);
    let mut fields = print(line);
    fields.retain(|field| !defaults.contains(field));
    fields
}

struct Printer {
    fields: Vec<String>,
}

impl Visit for Printer {
    fn word<T: Word>(&mut self, _: &'static str, value: &mut T) {
        self.fields.push(value.print());
    }
    fn words<T: Word>(&mut self, _: &'static str, values: &mut Vec<T>) {
        self.fields.extend(values.iter().map(Word::print));
    }
    fn key<T: Word>(&mut self, key: &'static str, value: &mut T) {
        self.fields.push(format!("{key}={}", value.print()));
    }
    fn option<T: Word>(&mut self, key: &'static str, value: &mut Option<T>) {
        if let Some(value) = value {
            self.key(key, value);
        }
    }
    fn number<N: Number>(&mut self, key: &'static str, value: &mut N, _: Bounds) {
        self.fields.push(format!("{key}={}", (*value).into()));
    }
    fn span(&mut self, key: &'static str, min: &mut u64, max: &mut u64, _: Bounds) {
        self.fields.push(format!("{key}={min}..{max}"));
    }
    fn flag(&mut self, name: &'static str, value: &mut bool) {
        if *value {
            self.fields.push(name.to_string());
        }
    }
}

/// Reads `tokens` into `line`, which holds the defaults. Every token must belong to a field.
pub(super) fn read<L: Line>(line: &mut L, tokens: &[&str]) -> Result<(), Problem> {
    let mut reader = Reader {
        tokens: tokens.to_vec(),
        known: Vec::new(),
        problem: None,
    };
    line.visit(&mut reader);
    if let Some(token) = reader.tokens.first() {
        reader.refuse(left_over(token, &reader.known));
    }
    reader.problem.map_or(Ok(()), Err)
}

/// The error for a token that none of the `known` fields has consumed.
pub(super) fn left_over(token: &str, known: &[&str]) -> Problem {
    let name = name_of(token);
    if known.contains(&name) {
        // This is a key without its value, a flag with a value, or a repeated flag.
        let found = quote(token);
        return Problem::Misshapen { found };
    }
    Problem::Unknown {
        what: "key",
        found: quote(name),
        known: match known {
            [] => "none here".to_string(),
            names => names.join(", "),
        },
    }
}

/// The key of `key=value`, or the whole of a flag.
pub(super) fn name_of(token: &str) -> &str {
    token.split_once('=').map_or(token, |(name, _)| name)
}

/// The value, if the token is `key=value`.
fn value_of<'a>(token: &'a str, key: &str) -> Option<&'a str> {
    token.strip_prefix(key)?.strip_prefix('=')
}

struct Reader<'a> {
    /// Tokens that no field has taken yet.
    tokens: Vec<&'a str>,
    /// The names of the fields that the line can have.
    known: Vec<&'static str>,
    /// The first problem. The visit goes on after it, but later ones are dropped.
    problem: Option<Problem>,
}

impl<'a> Reader<'a> {
    fn refuse(&mut self, problem: Problem) {
        self.problem.get_or_insert(problem);
    }

    fn take(&mut self, wanted: impl Fn(&str) -> bool) -> Option<&'a str> {
        self.tokens.extract_if(.., |token| wanted(token)).next()
    }

    fn take_value(&mut self, key: &'static str) -> Option<&'a str> {
        self.known.push(key);
        let token = self.take(|token| value_of(token, key).is_some())?;
        if self.has_key(key) {
            let what = format!("key `{key}`");
            self.refuse(Problem::Duplicate { what });
        }
        value_of(token, key)
    }

    /// Reads the text of the field `what`, or refuses it.
    fn parse<T: Word>(&mut self, what: &str, text: &str) -> Option<T> {
        let refuse = |allowed| self.refuse(Problem::invalid(what, text, allowed));
        T::read(text).map_err(refuse).ok()
    }
}

fn read_number<N: Number>(text: &str, allowed: &Bounds) -> Option<N> {
    let number: u64 = text.parse().ok().filter(|n| allowed.contains(n))?;
    N::try_from(number).ok()
}

impl Visit for Reader<'_> {
    fn word<T: Word>(&mut self, what: &'static str, value: &mut T) {
        let Some(text) = self.take(|token| !token.contains('=')) else {
            return self.refuse(Problem::Missing { what });
        };
        if let Some(read) = self.parse(what, text) {
            *value = read;
        }
    }
    fn words<T: Word>(&mut self, what: &'static str, values: &mut Vec<T>) {
        let has_no_key = |token: &mut &str| !token.contains('=');
        let texts: Vec<_> = self.tokens.extract_if(.., has_no_key).collect();
        *values = texts.iter().map_while(|t| self.parse(what, t)).collect();
        if values.is_empty() {
            self.refuse(Problem::Missing { what });
        }
    }
    fn key<T: Word>(&mut self, key: &'static str, value: &mut T) {
        if let Some(read) = self.take_value(key).and_then(|text| self.parse(key, text)) {
            *value = read;
        }
    }
    fn option<T: Word>(&mut self, key: &'static str, value: &mut Option<T>) {
        *value = self.take_value(key).and_then(|text| self.parse(key, text));
    }
    fn number<N: Number>(&mut self, key: &'static str, value: &mut N, allowed: Bounds) {
        let Some(text) = self.take_value(key) else {
            return;
        };
        if let Some(number) = read_number(text, &allowed) {
            *value = number;
        } else {
            let allowed = format!("a number from {} to {}", allowed.start(), allowed.end());
            self.refuse(Problem::invalid(key, text, allowed));
        }
    }
    fn span(&mut self, key: &'static str, min: &mut u64, max: &mut u64, allowed: Bounds) {
        let Some(text) = self.take_value(key) else {
            return;
        };
        if let Some((low, high)) = text.split_once("..")
            && let Some((low, high)) = read_number(low, &allowed).zip(read_number(high, &allowed))
            && low <= high
        {
            (*min, *max) = (low, high);
        } else {
            let allowed = format!("LOW..HIGH, within {}..{}", allowed.start(), allowed.end());
            self.refuse(Problem::invalid(key, text, allowed));
        }
    }
    fn flag(&mut self, name: &'static str, value: &mut bool) {
        self.known.push(name);
        *value = self.take(|token| token == name).is_some();
    }
    fn require(&mut self, key: &'static str) {
        if !self.has_key(key) {
            self.refuse(Problem::Missing { what: key });
        }
    }
    fn has_key(&self, key: &'static str) -> bool {
        let mut tokens = self.tokens.iter();
        tokens.any(|token| value_of(token, key).is_some())
    }
}
