//! Hides line numbers in reports, so that a snapshot does not change when its test is edited.

/// The text with an N for each line number of a Rust file.
pub fn unnumbered(text: &str) -> String {
    let mut parts = text.split(".rs:");
    let first = parts.next().unwrap_or_default().to_owned();
    parts.fold(first, |masked, part| {
        let rest = part.trim_start_matches(|c: char| c.is_ascii_digit());
        masked + ".rs:N" + rest
    })
}
