//! HTML pages that explain a failure. Each is one file that needs no network, so it can be mailed
//! or attached to an issue. It contains the data as compressed JSON, and a script that draws it.
//!
//! `shell.html`, `shared.css` and `shared.js` are in every page. The middle part differs: `run.*`
//! is for a simulated run, and the command line has another for a recorded program.

use std::io::Write;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use flate2::Compression;
use flate2::write::GzEncoder;
use serde_json::Value;

const SHELL: &str = include_str!("shell.html");
const STYLE: &str = include_str!("shared.css");
/// Subsets of Inter and JetBrains Mono, under the SIL Open Font License 1.1.
const FONTS: &str = include_str!("fonts.css");
const SCRIPT: &str = include_str!("shared.js");

pub(super) const RUN: Page = Page::new(
    include_str!("run.html"),
    include_str!("run.css"),
    concat!(include_str!("anomaly.js"), include_str!("run.js")),
);

/// The parts in which one kind of page differs from another.
#[derive(Debug)]
pub struct Page {
    body: &'static str,
    style: &'static str,
    script: &'static str,
}

impl Page {
    pub const fn new(body: &'static str, style: &'static str, script: &'static str) -> Self {
        Page {
            body,
            style,
            script,
        }
    }

    /// Renders the page by filling the placeholders of `shell.html`. `text` is the explanation as
    /// plain text, for browsers without JavaScript, and for search.
    pub fn render(&self, title: &str, text: &str, data: &Value) -> String {
        let parts = [
            ("<!--BODY-->", self.body),
            ("/*FONTS*/", FONTS),
            ("/*CSS*/", &format!("{STYLE}\n{}", self.style)),
            ("<!--TITLE-->", &escaped(title)),
            ("<!--TEXT-->", &escaped(text)),
            ("<!--DATA-->", &packed(&data.to_string())),
            ("/*JS*/", &format!("{SCRIPT}\n{}", self.script)),
        ];
        filled(SHELL, &parts)
    }
}

/// Gzip in the standard base64, which a browser decodes.
fn packed(text: &str) -> String {
    let mut gzip = GzEncoder::new(Vec::new(), Compression::best());
    let bytes = gzip.write_all(text.as_bytes()).and_then(|()| gzip.finish());
    STANDARD.encode(bytes.expect("writing to memory succeeds"))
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
