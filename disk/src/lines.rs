//! Prepares text for a terminal: breaks it into lines, and escapes control characters.

use textwrap::{Options, WordSeparator, WordSplitter, WrapAlgorithm};

/// The width of a terminal in columns.
pub const WIDTH: usize = 80;

/// The text with control characters other than line breaks escaped: a terminal would obey them.
pub fn printable(text: &str) -> String {
    let mut shown = String::with_capacity(text.len());
    for c in text.chars() {
        if c.is_control() && c != '\n' {
            shown.extend(c.escape_default());
        } else {
            shown.push(c);
        }
    }
    shown
}

/// [`printable`], for whole lines that may end up in the log of a CI job. GitHub Actions, Azure
/// Pipelines and TeamCity obey commands in that log, so a backslash is put into each.
pub fn safe_for_logs(text: &str) -> String {
    let mut safe = String::with_capacity(text.len());
    for line in printable(text).split_inclusive('\n') {
        let (indent, rest) = line.split_at(line.len() - line.trim_start().len());
        safe.push_str(indent);
        if rest.starts_with("::") {
            safe.push('\\');
        }
        safe.push_str(rest);
    }
    // These count anywhere in a line.
    for command in ["[", "vso[", "teamcity["] {
        safe = safe.replace(&format!("##{command}"), &format!("##\\{command}"));
    }
    safe
}

/// Breaks a text into lines of at most [`WIDTH`] columns, unless a word is longer. The first line
/// begins with `first`, and each further one with `next`.
pub fn wrapped(first: &str, next: &str, text: &str) -> Vec<String> {
    wrapped_at(WIDTH, first, next, text)
}

pub(crate) fn wrapped_at(width: usize, first: &str, next: &str, text: &str) -> Vec<String> {
    // textwrap leaves an empty line without its prefix.
    if text.is_empty() {
        return vec![first.to_owned()];
    }
    // Its defaults depend on features that another crate of the user's build may turn on.
    let options = Options::new(width)
        .initial_indent(first)
        .subsequent_indent(next)
        .wrap_algorithm(WrapAlgorithm::FirstFit)
        .word_separator(WordSeparator::AsciiSpace)
        .word_splitter(WordSplitter::NoHyphenation)
        .break_words(false);
    Vec::from_iter(textwrap::wrap(text, options).into_iter().map(String::from))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_break_only_at_spaces_and_keep_their_prefix() {
        let (fits, path) = ("x".repeat(WIDTH - 5), "a-b/".repeat(WIDTH));
        assert_eq!(
            wrapped("1: ", "  ", &format!("{fits} a b {path}")),
            [
                format!("1: {fits} a"),
                "  b".to_owned(),
                format!("  {path}")
            ]
        );
        assert_eq!(wrapped("1: ", "  ", ""), ["1: "]);
        assert_eq!(wrapped("1: ", "  ", " "), ["1: "]);
    }
}
