//! The colours of a terminal. [`Out`](super::Out) removes them where the output is not one.

use anstyle::{AnsiColor, Style};

pub const GREEN: Style = AnsiColor::Green.on_default().bold();
pub const RED: Style = AnsiColor::Red.on_default().bold();
pub const YELLOW: Style = AnsiColor::Yellow.on_default().bold();

/// `word` in this style.
pub fn styled(style: Style, word: &str) -> String {
    format!("{style}{word}{style:#}")
}
