//! Removes durations, dates and times of day from an error message. Other numbers stay, because they
//! may be all that tells two errors apart.

const ANY_TIME: &str = "\0";

#[rustfmt::skip] // A table.
const UNITS: [&str; 29] = [
    "ns", "us", "µs", "μs", "ms", "s", "m", "h", "nsec", "usec", "msec", "sec", "secs", "min", "mins",
    "nanos", "micros", "millis", "nanosecond", "nanoseconds", "microsecond", "microseconds",
    "millisecond", "milliseconds", "second", "seconds", "minute", "minutes", "hours",
];

pub fn without_times(mut text: &str) -> String {
    let mut result = String::new();
    while let Some(first) = text.chars().next() {
        let is_in_word = result.ends_with(char::is_alphanumeric);
        if let Some(rest) = after_time(text).filter(|_| !is_in_word) {
            // `1m2.5s`, and a date with a time, are one time.
            if !result.ends_with(ANY_TIME) {
                result += ANY_TIME;
            }
            text = rest;
        } else {
            result.push(first);
            text = &text[first.len_utf8()..];
        }
    }
    result
}

/// The rest of a text that begins with a time.
fn after_time(text: &str) -> Option<&str> {
    text.strip_prefix(|c: char| c.is_ascii_digit())?;
    let rest = text.trim_start_matches(|c: char| c.is_ascii_digit() || ".,:-/Te".contains(c));
    let number = text[..text.len() - rest.len()].trim_end_matches(|c: char| !c.is_ascii_digit());
    let rest = &text[number.len()..];
    let word = rest.strip_prefix(' ').unwrap_or(rest);
    let after_word = word.trim_start_matches(char::is_alphabetic);
    if UNITS.contains(&&word[..word.len() - after_word.len()]) {
        return Some(after_word);
    }
    let shape = number.replace(|c: char| c.is_ascii_digit(), "0");
    let is_date =
        ["0000-00-00", "0000.00.00", "0000/00/00"].contains(&shape.get(..10).unwrap_or(""));
    let is_fraction = shape.trim_matches('0') == "." && shape.ends_with("000");
    (is_date || is_fraction || shape.contains("0:00:00")).then_some(rest)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_removed_and_other_numbers_stay() {
        for (one, other, are_alike) in [
            ("no store after 123 ns", "no store after 45 ns", true),
            ("failed (999µs)", "failed (1m2.5s)", true),
            ("Elapsed: 0.002 sec.", "Elapsed: 1e-05 sec.", true),
            ("took=0.0021", "took=12.480", true),
            (
                "2027-01-05T02:55:57Z gone",
                "2027-01-06T12:00:01Z gone",
                true,
            ),
            (
                "[2027.01.05 2:55:57.1] gone",
                "[2027.01.06 12:00:01.25] gone",
                true,
            ),
            ("error 2", "error 5", false),
            ("2 segments", "3 segments", false),
            ("no wal-1.log", "no wal-2.log", false),
            ("version 1.2", "version 1.3", false),
            ("at db.rs:10:20", "at db.rs:11:20", false),
            ("gone after 1 s", "torn after 1 s", false),
        ] {
            assert_eq!(
                without_times(one) == without_times(other),
                are_alike,
                "{one}"
            );
        }
    }
}
