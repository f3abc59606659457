//! Terminal colours. [`Out`](super::Out) strips them if the output is not a terminal.

use anstyle::{AnsiColor, Style};

pub const GREEN: Style = AnsiColor::Green.on_default().bold();
pub const RED: Style = AnsiColor::Red.on_default().bold();
pub const YELLOW: Style = AnsiColor::Yellow.on_default().bold();

/// `word` in this style.
pub fn styled(style: Style, word: &str) -> String {
    format!("{style}{word}{style:#}")
}
