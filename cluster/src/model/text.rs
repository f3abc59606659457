//! Prepares times and the programs' own text for a report.

/// A simulated time as the reports print it.
pub fn millis(time_us: u64) -> String {
    format!("{}.{:03} ms", time_us / 1000, time_us % 1000)
}

/// A program's text as one line of limited length, which can't command a terminal or a CI.
pub(crate) fn excerpt(text: &str, chars_max: usize) -> String {
    let safe = afterimage_disk::diagnostic::safe_line;
    match text.char_indices().nth(chars_max) {
        Some((end, _)) => safe(&text[..end]) + "...",
        None => safe(text),
    }
}
