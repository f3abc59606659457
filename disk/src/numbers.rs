//! Formats numbers for people, such as `2,000 seeds` and `1.25 s`.

use std::time::Duration;

use bytesize::ByteSize;
use thousands::Separable;

/// `1 seed`, `2,000 seeds`.
pub fn plural(n: u64, what: &str) -> String {
    let s = if n == 1 { "" } else { "s" };
    format!("{} {what}{s}", grouped(n))
}

/// `1,234,567`.
pub fn grouped(n: u64) -> String {
    n.separate_with_commas()
}

/// `512 MiB`, `1.5 GiB`.
pub fn bytes_in_words(bytes: u64) -> String {
    ByteSize(bytes).to_string().replace(".0 ", " ")
}

/// `1.25 s`.
pub fn seconds(time: Duration) -> String {
    format!("{}.{:02} s", time.as_secs(), time.subsec_millis() / 10)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_grouped() {
        #[track_caller]
        fn check(n: u64, expected: &str) {
            assert_eq!(grouped(n), expected);
        }
        check(0, "0");
        check(999, "999");
        check(1_000, "1,000");
        check(12_345_678, "12,345,678");
    }

    #[test]
    fn a_size_has_a_decimal_only_if_it_needs_one() {
        let sizes = [100, 1 << 10, 3 << 19, 10 << 20, 16 << 30].map(bytes_in_words);
        assert_eq!(sizes, ["100 B", "1 KiB", "1.5 MiB", "10 MiB", "16 GiB"]);
    }
}
