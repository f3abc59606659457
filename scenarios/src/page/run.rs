//! Builds the self-contained HTML page that explains a simulated run.

use serde_json::Value;

use super::Page;
use crate::error::Error;
use crate::replay::explained::Explained;

/// Returns the HTML. `run.js` draws it from `document`, the JSON of [`Explained::document`].
pub fn of_run(run: &Explained, document: &Value) -> Result<String, Error> {
    let report = &run.report;
    let title = format!(
        "{} {:#x}: {}",
        report.resolved.scenario, report.resolved.seed, report.verdict
    );
    let finding = run.finding().unwrap_or_default();
    let text = format!("{finding}\n\n{}\n\n{}", run.story().join("\n"), run.replay);
    let page = Page {
        title: &title,
        text: &text,
        body: include_str!("run.html"),
        style: include_str!("run.css"),
        script: include_str!("run.js"),
    };
    page.render(document)
}
