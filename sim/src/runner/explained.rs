//! Presents a simulated run to the user: as a *story* (the few events that explain a failure) for
//! the terminal, and as a JSON document with all events for the HTML page and other tools.

use afterimage_disk::lines::wrapped;
use serde_json::Value;

use super::{Runner, page};
use crate::plan::Plan;
use crate::report::RunReport;
use crate::run_options::{Detail, RunOptions, Safeguard};
use crate::verdict::Verdict;
use crate::walkthrough::{PassingRun, Story, Tone};

/// A run with its trace and, if it failed, the explanation.
#[derive(Debug)]
pub struct Explained {
    pub report: RunReport,
    /// The command that repeats the run.
    pub replay: String,
    /// `None` if the run did not fail.
    story: Option<Story>,
    pub(crate) hint: Option<&'static str>,
    runner: Runner,
}

impl Runner {
    /// Runs the plan with its trace, and explains the run.
    pub fn explain(&self, plan: &Plan, replay: String) -> Explained {
        self.explain_report(self.traced(plan, Detail::Story), replay)
    }

    /// `report` must include the trace.
    pub fn explain_report(&self, report: RunReport, replay: String) -> Explained {
        let walkthrough = report.walkthrough.as_ref();
        let story = walkthrough.and_then(|walkthrough| walkthrough.story(&report));
        let passes_with = |safeguard: &Safeguard| {
            let options = RunOptions {
                safeguard: Some(*safeguard),
                ..self.options()
            };
            let verdict = self.run_with(&report.resolved, options).verdict;
            !matches!(verdict, Verdict::Fail(_))
        };
        let suspects = Safeguard::ALL.into_iter();
        let mut suspects = suspects.filter(|_| story.is_some() && !self.is_engine);
        Explained {
            hint: suspects.find(passes_with).map(Safeguard::hint),
            story,
            report,
            replay,
            runner: *self,
        }
    }
}

impl Explained {
    /// What broke, and why.
    fn finding(&self) -> Option<String> {
        let story = self.story.as_ref()?;
        Some(without_backticks(&format!(
            "{} {}",
            story.finding, story.reason
        )))
    }

    /// The story and the suggested fix, as lines for a terminal. Events are numbered as on the HTML
    /// page. `!` marks the cause, `x` the event at which the violation was detected.
    fn story(&self) -> Vec<String> {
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
        let Runner { run, mutant, .. } = self.runner;
        let nothing = Default::default();
        let walkthrough = self.report.walkthrough.as_ref().unwrap_or(&nothing);
        let passing_run = match self.story {
            Some(_) => PassingRun::nearest_by(run, &self.report, mutant),
            None => None,
        };
        let planted = mutant.map(|mutant| mutant.name);
        walkthrough.data(
            &self.report,
            self.story.as_ref(),
            passing_run.as_ref(),
            &self.replay,
            planted,
        )
    }

    /// The HTML report. `run.js` draws it from `document`, the result of [`Explained::document`].
    pub fn html(&self, document: &Value) -> String {
        let Plan { scenario, seed, .. } = &self.report.resolved;
        let title = format!("{scenario} {seed:#x}: {}", self.report.verdict);
        let finding = self.finding().unwrap_or_default();
        let text = format!(
            "{finding}\n\n{}\n\n{}",
            self.story().join("\n"),
            self.replay
        );
        page::RUN.render(&title, &text, document)
    }
}

/// Removes the backticks around code, which a terminal does not interpret.
fn without_backticks(text: &str) -> String {
    text.replace('`', "").trim_end().to_owned()
}
