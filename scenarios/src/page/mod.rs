//! HTML pages that explain a failure. Each is one file that needs no network, so it can be mailed
//! or attached to an issue. It contains the data as compressed JSON, and a script that draws it.
//!
//! `shell.html`, `shared.css` and `shared.js` are in every page. The middle part differs: `run.*`
//! is for a simulated run, `program.*` for a recorded program.

mod program;
mod run;

use serde_json::Value;

use crate::error::Error;
use crate::out::packed;

pub use program::{Commands, of_program};
pub use run::of_run;

const SHELL: &str = include_str!("shell.html");
const STYLE: &str = include_str!("shared.css");
/// Subsets of Inter and JetBrains Mono, under the SIL Open Font License 1.1.
const FONTS: &str = include_str!("fonts.css");
const SCRIPT: &str = include_str!("shared.js");

/// The parts in which one page differs from another.
struct Page<'a> {
    title: &'a str,
    /// The explanation as plain text, for browsers without JavaScript, and for search.
    text: &'a str,
    body: &'static str,
    style: &'static str,
    script: &'static str,
}

impl Page<'_> {
    /// Renders the page with this data, by filling the placeholders of `shell.html`.
    fn render(&self, data: &Value) -> Result<String, Error> {
        let parts = [
            ("<!--BODY-->", self.body),
            ("/*FONTS*/", FONTS),
            ("/*CSS*/", &format!("{STYLE}\n{}", self.style)),
            ("<!--TITLE-->", &escaped(self.title)),
            ("<!--TEXT-->", &escaped(self.text)),
            ("<!--DATA-->", &packed::for_page(&data.to_string())?),
            ("/*JS*/", &format!("{SCRIPT}\n{}", self.script)),
        ];
        Ok(filled(SHELL, &parts))
    }
}

/// Replaces each placeholder. Only the template is searched: a user's text may look like one.
fn filled(template: &str, parts: &[(&str, &str)]) -> String {
    let Some(((mark, part), others)) = parts.split_first() else {
        return template.to_owned();
    };
    let pieces = template.split(mark).map(|piece| filled(piece, others));
    pieces.collect::<Vec<_>>().join(part)
}

fn escaped(text: &str) -> String {
    (text.replace('&', "&amp;").replace('<', "&lt;")).replace('>', "&gt;")
}
