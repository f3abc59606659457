//! Presents a simulated run to the user: as a *story* (the few events that explain a failure) for
//! the terminal, and as a JSON document with all events for the HTML page and other tools.

use afterimage_disk::lines::wrapped;
use afterimage_sim::mutants::MutantInfo;
use afterimage_sim::plan::Plan;
use afterimage_sim::report::RunReport;
use afterimage_sim::run::{Detail, RunOptions, run_fresh};
use afterimage_sim::walkthrough::{PassingRun, Story, Tone};
use serde_json::Value;

pub struct Explained {
    pub report: RunReport,
    /// `None` if the run did not fail.
    pub story: Option<Story>,
    pub mutant: Option<&'static MutantInfo>,
    /// The command that repeats the run.
    pub replay: String,
}

impl Explained {
    /// `report` must include the trace.
    pub fn new(report: RunReport, mutant: Option<&'static MutantInfo>, replay: String) -> Self {
        let walkthrough = report.walkthrough.as_ref();
        Explained {
            story: walkthrough.and_then(|walkthrough| walkthrough.story(&report)),
            report,
            mutant,
            replay,
        }
    }

    /// Repeats the run, this time with its trace.
    pub fn run(plan: &Plan, mutant: Option<&'static MutantInfo>, replay: String) -> Self {
        let report = run_fresh(plan, RunOptions::with_mutant(mutant).traced(Detail::Story));
        Explained::new(report, mutant, replay)
    }

    /// What broke, and why.
    pub fn finding(&self) -> Option<String> {
        let story = self.story.as_ref()?;
        Some(without_backticks(&format!(
            "{} {}",
            story.finding, story.reason
        )))
    }

    /// The story and the suggested fix, as lines for a terminal. Events are numbered as on the HTML
    /// page. `!` marks the cause, `x` the event at which the violation was detected.
    pub fn story(&self) -> Vec<String> {
        let (Some(story), Some(walkthrough)) = (&self.story, &self.report.walkthrough) else {
            return Vec::new();
        };
        let mut lines = Vec::new();
        for (number, note) in (1..).zip(&story.notes) {
            let time_us = walkthrough.events[note.at].record.time_us;
            let mark = match note.tone {
                Tone::Mistake => '!',
                Tone::Symptom => 'x',
                _ => ' ',
            };
            let mut first = format!("{mark}{number:>2}  ");
            if walkthrough.timed {
                first += &format!("{:>6}.{:03} ms  ", time_us / 1000, time_us % 1000);
            }
            let indent = " ".repeat(first.len());
            lines.extend(wrapped(&first, &indent, &without_backticks(&note.text)));
        }
        let has = |tone| story.notes.iter().any(|note| note.tone == tone);
        let marks = match (has(Tone::Mistake), has(Tone::Symptom)) {
            (true, true) => "! marks the cause, x the violation.",
            (true, false) => "! marks the cause.",
            (false, _) => "x marks the violation.",
        };
        lines.push(String::new());
        let legend = format!("{marks} {}", story.notation());
        lines.extend(wrapped("", "", legend.trim_end()));
        if !story.fix.is_empty() {
            lines.push(String::new());
            lines.extend(wrapped("Fix: ", "     ", story.fix));
        }
        lines
    }

    /// The finding and its story, with an empty line after each; empty for a pass.
    pub fn text(&self) -> Vec<String> {
        let Some(finding) = self.finding() else {
            return Vec::new();
        };
        let mut lines = wrapped("", "", &finding);
        lines.push(String::new());
        lines.extend(self.story());
        lines.push(String::new());
        lines
    }

    /// The document that `docs/events.md` describes.
    pub fn document(&self) -> Value {
        let nothing = Default::default();
        let walkthrough = self.report.walkthrough.as_ref().unwrap_or(&nothing);
        let passing_run = match self.story {
            Some(_) => PassingRun::nearest(&self.report, self.mutant),
            None => None,
        };
        let planted = self.mutant.map(|mutant| mutant.name);
        walkthrough.data(
            &self.report,
            self.story.as_ref(),
            passing_run.as_ref(),
            &self.replay,
            planted,
        )
    }
}

/// Removes the backticks around code, which a terminal does not interpret.
fn without_backticks(text: &str) -> String {
    text.replace('`', "").trim_end().to_owned()
}

/// The document as JSON lines: the run first, then one event per line.
pub fn json_lines(document: &Value) -> String {
    let mut run = document.clone();
    let events = run
        .as_object_mut()
        .and_then(|run| run.remove("events"))
        .unwrap_or_default();
    let mut lines = format!("{run}\n");
    for event in events.as_array().into_iter().flatten() {
        lines += &format!("{event}\n");
    }
    lines
}
