//! Small helpers for the English sentences of a story.

use afterimage_host::NodeId;

use crate::model::trace::names::{node_names, short_all};

/// The text with a capital letter at its beginning, unless it begins with a name such as `c1`.
pub fn capital(text: String) -> String {
    let mut rest = text.chars();
    match rest.next() {
        Some(first) if !rest.as_str().starts_with(|c: char| c.is_ascii_digit()) => {
            first.to_uppercase().chain(rest).collect()
        }
        _ => text,
    }
}

/// `n1, n2 and n3`.
pub(super) fn names<'a>(nodes: impl IntoIterator<Item = &'a NodeId>) -> String {
    let mut words = node_names(nodes);
    match words.pop() {
        None => String::new(),
        Some(last) if words.is_empty() => last,
        Some(last) => format!("{} and {last}", words.join(", ")),
    }
}

/// `1st`, `2nd`, `11th`.
pub(super) fn ordinal(number: u64) -> String {
    let end = match (number % 10, number % 100) {
        (1, 11) | (2, 12) | (3, 13) => "th",
        (1, _) => "st",
        (2, _) => "nd",
        (3, _) => "rd",
        _ => "th",
    };
    format!("{number}{end}")
}

/// A checker's message, with short file names and a full stop. A name such as `n1` keeps its case.
pub(super) fn sentence(message: &str) -> String {
    let text = format!("{}.", short_all(message).trim_end_matches('.'));
    let mut first_word = text.chars().take_while(|letter| *letter != ' ');
    if first_word.all(char::is_alphabetic) {
        capital(text)
    } else {
        text
    }
}
