//! Terminal colours. [`Out`](super::Out) strips them if the output is not a terminal.

use afterimage_disk::diagnostic::Emphasis;
use anstyle::{AnsiColor, Style};

pub const GREEN: Style = AnsiColor::Green.on_default().bold();
pub const RED: Style = AnsiColor::Red.on_default().bold();
pub const YELLOW: Style = AnsiColor::Yellow.on_default().bold();

/// `word` in this style.
pub fn styled(style: Style, word: &str) -> String {
    format!("{style}{word}{style:#}")
}

pub fn emphasized(emphasis: Emphasis, text: &str) -> String {
    let style = match emphasis {
        Emphasis::Bad => RED,
        Emphasis::Good => GREEN,
        Emphasis::Doubtful => YELLOW,
        Emphasis::Strong => Style::new().bold(),
        Emphasis::Margin => AnsiColor::Blue.on_default().bold(),
    };
    styled(style, text)
}
