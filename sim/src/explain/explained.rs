//! Presents a simulated run to the user: as a *story* (the few events that explain a failure) for
//! the terminal, and as a JSON document with all events for the HTML page and other tools.

use afterimage_disk::lines::wrapped;
use serde_json::Value;

use super::page;
use crate::execute::Runner;
use crate::explain::PassingRun;
use crate::model::run::{Detail, RunOptions, Safeguard};
use crate::model::story::Account;
use crate::model::verdict::Verdict;
use crate::model::walkthrough::Tone;
use crate::model::walkthrough::window::EVENT_BYTES;
use crate::model::{Plan, RunReport};

/// A run with its trace and, if it failed, the explanation.
#[derive(Debug, Clone)]
pub struct Explained {
    pub report: RunReport,
    /// The command that repeats the run.
    pub replay: String,
    /// `None` if the run did not fail.
    account: Option<Account>,
    pub hint: Option<&'static str>,
    runner: Runner,
}

impl Runner {
    /// Runs the plan with its trace, and explains the run.
    pub fn explain(&self, plan: &Plan, replay: String) -> Explained {
        let options = self.options().traced(Detail::Story);
        // Even after a signal, a failure that was found is worth one more run, unless that takes long.
        let finishing = if self.subject.is_external() {
            self.clone()
        } else {
            self.clone().until(|| false)
        };
        let mut report = finishing.run_bounded(plan, options, |_| {});
        if report.violation.is_some() {
            report = finishing
                .with_all_events(plan, options, &report)
                .unwrap_or(report);
        }
        if report.omitted_events() > 0
            && let Some(trace) = &mut report.trace
        {
            trace.insert_str(0, "(the beginning of this long trace is left out)\n");
        }
        self.explain_report(report, replay)
    }

    /// The same for a run that has failed without a trace. If that run was long, all its events are
    /// collected at once: a run of external members that waits out a livelock takes minutes.
    pub fn explain_again(&self, failed: &RunReport, replay: String) -> Explained {
        let mut runner = self.clone();
        runner.memory = self.memory.for_trace_of(failed.events * EVENT_BYTES);
        runner.explain(&failed.resolved, replay)
    }

    /// `report` must include the trace.
    pub fn explain_report(&self, report: RunReport, replay: String) -> Explained {
        let (account, hint) = if self.subject.is_external() {
            (self.subject.explain(self, &report), None)
        } else {
            self.account_of(&report).unzip()
        };
        Explained {
            report,
            replay,
            account,
            hint: hint.flatten(),
            runner: self.clone(),
        }
    }

    /// Explains the failure of a protocol. If a rerun proves a common mistake, there is a hint too.
    fn account_of(&self, report: &RunReport) -> Option<(Account, Option<&'static str>)> {
        let walkthrough = report.walkthrough.as_ref()?;
        let mut story = walkthrough.story(report)?;
        let (mut hint, mut source_lines) = (None, Vec::new());
        let mut suspects = walkthrough.suspects(report, &story).into_iter();
        if let Some(cause) = suspects.find(|it| self.depends_on(report, it.safeguard)) {
            hint = Some(cause.hint);
            source_lines.extend(cause.source_line(&walkthrough.callers));
            cause.blame(&mut story);
        }
        let events = story.notes.iter().map(|note| &walkthrough.events[note.at]);
        let account = Account {
            times_us: events.map(|event| event.record.time_us).collect(),
            story,
            source_lines,
            quotations: Vec::new(),
            quotes_reason: false,
        };
        Some((account, hint))
    }

    /// Whether the failure needs the hazard that `safeguard` removes.
    fn depends_on(&self, failed: &RunReport, safeguard: Safeguard) -> bool {
        let mut plan = failed.resolved.clone();
        // If it needs a write that is only partly lost, the mistake may be in the recovery.
        if safeguard == Safeguard::NothingLost
            && self.run(&plan.with_nothing_kept()).verdict != failed.verdict
        {
            return false;
        }
        // Any change can shift the timing so that a run misses a bug. With several timings, a bug
        // that has another cause is likely to show again.
        let options = RunOptions {
            safeguard: Some(safeguard),
            ..self.options()
        };
        (0..self.budgets().timings).all(|timing| {
            plan.seed = failed.resolved.seed.wrapping_add(timing);
            let run = self.run_with(&plan, options);
            run.refusal.is_none() && !matches!(run.verdict, Verdict::Fail(_))
        })
    }
}

impl Explained {
    /// What the document of a long run lacks.
    pub fn omission(&self) -> Option<String> {
        self.report.walkthrough.as_ref()?.omission()
    }

    /// What broke, and why.
    fn finding(&self) -> Option<String> {
        let story = &self.account.as_ref()?.story;
        Some(without_backticks(&format!(
            "{} {}",
            story.finding, story.reason
        )))
    }

    /// The story, and the fix or the facts, as lines for a terminal. Events are numbered as on the HTML
    /// page. `!` marks the cause, `x` the event at which the violation was detected.
    fn story(&self) -> Vec<String> {
        let (Some(account), Some(walkthrough)) = (&self.account, &self.report.walkthrough) else {
            return Vec::new();
        };
        let story = &account.story;
        let mut lines = Vec::new();
        for ((number, note), time_us) in (1..).zip(&story.notes).zip(&account.times_us) {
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
        let marks = if story.marks_a_cause() {
            "! marks the cause, x the violation."
        } else if story.reason.is_empty() && !account.quotes_reason {
            "x marks the violation. No cause was identified."
        } else {
            "x marks the violation."
        };
        lines.push(String::new());
        let legend = format!("{marks} {}", story.notation_in(walkthrough));
        lines.extend(wrapped("", "", legend.trim_end()));
        for quotation in account.quotations.iter().filter(|lines| !lines.is_empty()) {
            lines.push(String::new());
            lines.extend(quotation.iter().map(|line| format!("    {line}")));
        }
        for group in walkthrough.facts(&self.report, story) {
            lines.extend([String::new(), format!("{}:", group.title)]);
            lines.extend(
                group
                    .lines
                    .iter()
                    .flat_map(|line| wrapped("    ", "        ", line)),
            );
        }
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
        lines.extend(
            self.account
                .iter()
                .flat_map(|account| account.source_lines.clone()),
        );
        lines.push(String::new());
        lines.extend(self.story());
        lines.push(String::new());
        lines
    }

    /// The document that `docs/internals/events.md` describes.
    pub fn document(&self) -> Value {
        let mutant = self.runner.mutant;
        let nothing = Default::default();
        let walkthrough = self.report.walkthrough.as_ref().unwrap_or(&nothing);
        let story = self.account.as_ref().map(|account| &account.story);
        let passing_run = if story.is_some() && !self.runner.subject.is_external() {
            PassingRun::nearest_by(&self.runner, &self.report, mutant)
        } else {
            None
        };
        let planted = mutant.map(|mutant| mutant.name);
        let mut document = walkthrough.document(
            &self.report,
            story,
            passing_run.as_ref(),
            &self.replay,
            planted,
        );
        if let Value::Array(mut events) = document["events"].take() {
            self.runner.subject.complete_document(
                &self.report,
                story,
                &mut document["run"],
                &mut events,
            );
            document["events"] = Value::Array(events);
        }
        document
    }

    /// The HTML report. `run.js` draws it from `document`, the result of [`Explained::document`].
    pub fn html(&self, document: &Value) -> String {
        let Plan { scenario, seed, .. } = &self.report.resolved;
        let title = format!("{scenario} {seed:#x}: {}", self.report.headline());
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
