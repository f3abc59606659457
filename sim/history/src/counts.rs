//! Writes a count for people.

use thousands::Separable;

/// `1 element`, `2,000 elements`.
pub(crate) fn counted(count: usize, noun: &str) -> String {
    let ending = if count == 1 { "" } else { "s" };
    format!("{} {noun}{ending}", count.separate_with_commas())
}

#[test]
fn a_count_has_its_plural_and_its_commas() {
    let texts = [0, 1, 999, 12_005_678].map(|count| counted(count, "key"));
    assert_eq!(texts, ["0 keys", "1 key", "999 keys", "12,005,678 keys"]);
}
