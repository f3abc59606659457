//! Prepares text for a terminal: breaks it into lines, and escapes control characters.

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
    let mut lines = Vec::new();
    let mut line = first.to_owned();
    let mut has_word = false;
    for word in text.split(' ') {
        if has_word && line.chars().count() + 1 + word.chars().count() > width {
            lines.push(std::mem::replace(&mut line, next.to_owned()));
            has_word = false;
        }
        if has_word {
            line.push(' ');
        }
        line.push_str(word);
        has_word = true;
    }
    lines.push(line);
    lines
}
