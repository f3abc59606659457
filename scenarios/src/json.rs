//! Helpers for the `--json` reports. Each command defines its own report. Scripts rely on the names
//! of its fields, so fields may be added, but not renamed or removed.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::out::Sink;

/// Writes the report, if one was asked for.
pub fn write(sink: Option<Sink>, report: &impl Serialize) {
    let Some(sink) = sink else { return };
    let mut text = serde_json::to_string_pretty(report).expect("names are strings");
    text.push('\n');
    sink.write(text.as_bytes());
}

/// A `u64` that is written as a string if it is above 2^53, where many JSON parsers would round it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "Value", try_from = "Value")]
pub struct Number(pub u64);

impl From<Number> for Value {
    fn from(Number(number): Number) -> Self {
        if number <= 1 << 53 {
            number.into()
        } else {
            number.to_string().into()
        }
    }
}

impl TryFrom<Value> for Number {
    type Error = &'static str;
    fn try_from(value: Value) -> Result<Self, Self::Error> {
        let number = value.as_u64().or_else(|| value.as_str()?.parse().ok());
        number.map(Number).ok_or("not a number")
    }
}

/// Formats a digest (a 64-bit hash) as hex text, because many JSON parsers would round a number.
pub fn hex(digest: u64) -> String {
    format!("{digest:#018x}")
}

pub fn seconds(time: Duration) -> f64 {
    // Microseconds are exact in a float for 285 years.
    us_to_seconds(u64::try_from(time.as_micros()).unwrap_or(u64::MAX))
}

pub fn us_to_seconds(us: u64) -> f64 {
    us as f64 / 1e6
}
