//! Passes each *record* of a simulated run (an event with its time and node) to its consumers: the
//! digest (a hash of the run), the checkers, the counters and the trace. At the end it makes the
//! report. It is unrelated to the crate `afterimage-recorder`, which records real programs.

use afterimage_disk::diagnostic::safe_line;
use afterimage_host::{Event, NodeId, Role};

use crate::check::all::Checkers;
use crate::check::available::Resources;
use crate::check::{ClusterModel, Exemption, Fact, Observation};
use crate::disk::OpOutcome;
use crate::model::fault_model::{UNNOTICED_LOSS, UnnoticedLoss, WAITS_FOR_REPAIR, WaitCause};
use crate::model::idle_steps::StepEffects;
use crate::model::memory::TraceSink;
use crate::model::report::Activity;
use crate::model::run::{Detail, RunOptions};
use crate::model::step_note::StepNote;
use crate::model::trace::text::line;
use crate::model::trace::{Digest, History, Record, Sometimes, Style, TraceEvent, Watermarks};
use crate::model::verdict::{Invariant, Verdict};
use crate::model::walkthrough::Insight;
use crate::model::walkthrough::events::{About, Walkthrough};
use crate::model::{Finding, Plan, RuleId, RunReport, Step};

pub struct Recorder {
    digest: Digest,
    /// The counters so far. [`Recorder::into_report`] fills in the rest.
    report: RunReport,
    /// How often each kind of fault had an effect. A search of this short list mostly compares
    /// lengths, where a map would compare text.
    faults: Vec<(&'static str, u64)>,
    /// Counts rare situations.
    sometimes: Sometimes,
    /// Keeps the highest values, such as the longest log.
    watermarks: Watermarks,
    checkers: Checkers,
    /// A violation that was seen outside the checkers, such as a panic or an endless run.
    own_violation: Option<Finding>,
    text: Option<String>,
    /// The events as data, to explain a failure.
    walkthrough: Option<Walkthrough>,
    last_message_number: u64,
    style: Style,
    history: Option<History>,
    /// `None`: the whole trace is kept.
    trace_limit: Option<TraceLimit>,
}

struct TraceLimit {
    bytes_max: u64,
    sink: TraceSink,
    /// The length of the text that the sink has taken.
    offset: usize,
}

impl Recorder {
    pub fn new(
        options: &RunOptions,
        usual_style: Style,
        checkers: Checkers,
        insight: Insight,
    ) -> Self {
        Recorder {
            digest: Digest::default(),
            report: RunReport::empty(Plan::default(), Verdict::Vacuous),
            faults: Vec::new(),
            sometimes: Sometimes::default(),
            watermarks: Watermarks::default(),
            checkers,
            own_violation: None,
            text: options.trace.is_some().then(String::new),
            walkthrough: options
                .trace
                .map(|_| Walkthrough::new(usual_style.time, insight)),
            last_message_number: 0,
            style: match options.trace {
                Some(Detail::Everything) => Style::FULL,
                _ => usual_style,
            },
            history: options.history.then(History::default),
            trace_limit: None,
        }
    }

    /// For members of another crate, which keep and check their history themselves.
    pub fn of_external_members(options: &RunOptions) -> Self {
        let options = RunOptions {
            history: false,
            ..*options
        };
        let mut recorder = Recorder::new(&options, Style::CLUSTER, Checkers::none(), Insight::NONE);
        if let Some(walkthrough) = &mut recorder.walkthrough {
            walkthrough.is_external = true;
        }
        recorder
    }

    pub fn limit_trace(&mut self, bytes_max: u64, sink: TraceSink) {
        self.trace_limit = Some(TraceLimit {
            bytes_max,
            sink,
            offset: 0,
        });
    }

    /// Gives up the older half of a trace that has outgrown its limit.
    pub(crate) fn trim_trace(&mut self) {
        self.trim_trace_with(|_| None);
    }

    /// `trim_lines` does the same for the lines of external members. It gets the limit in bytes, and
    /// returns the time up to which it has dropped lines.
    pub fn trim_trace_with(&mut self, trim_lines: impl FnOnce(u64) -> Option<u64>) {
        let (Some(limit), Some(walkthrough), Some(text)) =
            (&mut self.trace_limit, &mut self.walkthrough, &mut self.text)
        else {
            return;
        };
        let has_dropped = walkthrough.bytes > limit.bytes_max && walkthrough.drop_older_half();
        let dropped_until_us = trim_lines(limit.bytes_max);
        walkthrough.lines_dropped_until_us =
            dropped_until_us.or(walkthrough.lines_dropped_until_us);
        if dropped_until_us.is_some() || has_dropped {
            let older = &text.as_bytes()[..text.len() / 2];
            let len = older
                .iter()
                .rposition(|byte| *byte == b'\n')
                .map_or(0, |at| at + 1);
            (limit.sink)(limit.offset, text.drain(..len).as_str().to_owned());
            limit.offset += len;
        }
    }

    pub fn record(&mut self, record: &Record) {
        self.report.events += 1;
        self.digest.record(record);
        self.count(&record.event);
        self.sometimes.record(record);
        self.watermarks.record(record);
        if self.text.is_some()
            && let Some(line) = line(record, &self.style)
        {
            // External members choose the names of their files. Only a power cut has more lines, which are indented.
            if (self.walkthrough.as_ref()).is_some_and(|trace| trace.is_external) {
                self.add_line(&Vec::from_iter(line.split("\n ").map(safe_line)).join("\n "));
            } else {
                self.add_line(&line);
            }
        }
        if let Some(history) = &mut self.history {
            history.record(record);
        }
        let broken = self.checkers.observe(Observation::Record(record));
        if let Some(walkthrough) = &mut self.walkthrough {
            walkthrough.record(record, broken);
        }
    }

    pub fn add_to_digest(&mut self, value: &impl std::hash::Hash) {
        self.digest.add(value);
    }

    /// Adds a line that external members keep themselves. Returns the number of events before it.
    pub fn add_external_line(&mut self, line: &str) -> u64 {
        self.add_line(line);
        let trace = self.walkthrough.as_ref();
        trace.map_or(0, |trace| trace.omitted + trace.events.len() as u64)
    }

    pub fn count_client_operation(&mut self) {
        self.report.activity.client_ops += 1;
    }

    pub fn has_faults(&self) -> bool {
        !self.faults.is_empty()
    }

    pub fn check_availability(&mut self, resources: Resources) {
        self.checkers.check_availability(resources);
    }

    /// Passes an observation other than a record to the checkers. Returns whether it shows a violation,
    /// whose explanation needs a record next.
    #[inline(always)]
    pub fn observe(&mut self, seen: Observation) -> bool {
        self.checkers.observe(seen)
    }

    #[inline]
    pub fn fact(&mut self, node: NodeId, fact: Fact) -> bool {
        self.observe(Observation::Fact(node, fact, self.last_message_number))
    }

    pub fn exempt(&mut self, exemption: Exemption) {
        self.observe(Observation::Exemption(exemption));
    }

    /// Keeps the meaning of the step's note, which has just been recorded as text.
    pub fn keep_note(&mut self, id: u32, note: StepNote) {
        if let Some(walkthrough) = &mut self.walkthrough {
            if let StepNote::Skipped(why) = &note {
                walkthrough.effects.skip(id, why);
            }
            let at = walkthrough.events.len() - 1;
            walkthrough.step_notes.insert(at, note);
        }
    }

    pub fn events(&self) -> u64 {
        self.report.events
    }

    /// No protocol could have prevented the checkers' violation. `how` it came about is added to it.
    pub fn leave_fault_model(&mut self, cause: UnnoticedLoss, how: &str) {
        self.own_violation = self.checkers.violation().cloned();
        if let Some(violation) = &mut self.own_violation {
            violation.detail += &format!("; {how}");
        }
        self.report.outside_fault_model = Some(cause);
    }

    /// The cluster can't recover without an operator.
    pub fn wait_for_operator(&mut self, cause: WaitCause) {
        self.fault(WAITS_FOR_REPAIR);
        self.fault(cause.name());
        self.report.waited = Some(cause);
    }

    /// Whether there is a violation that the checkers of the records have not found.
    pub fn is_overruled(&self) -> bool {
        self.own_violation.is_some()
    }

    /// Like [`Recorder::violate`], some time after a checker's violation.
    pub fn overrule(&mut self, violation: Finding) {
        if let (Some(walkthrough), None) = (&mut self.walkthrough, &self.own_violation) {
            walkthrough.broken_at = walkthrough.events.len().checked_sub(1);
        }
        self.violate(violation);
    }

    /// Adds details to the next record, for the explanation of a failure. The checkers and the
    /// digest ignore them.
    pub fn annotate(&mut self, about: About) {
        if let Some(walkthrough) = &mut self.walkthrough {
            walkthrough.about(about);
        }
    }

    /// The events as data, if they are kept.
    pub fn walkthrough(&mut self) -> Option<&mut Walkthrough> {
        self.walkthrough.as_mut()
    }

    /// The account of what the plan's steps have done, if the events are kept.
    pub fn step_effects(&mut self) -> Option<&mut StepEffects> {
        Some(&mut self.walkthrough.as_mut()?.effects)
    }

    /// Notes that the step with this id had an effect.
    pub fn credit_step(&mut self, id: u32) {
        if let Some(effects) = self.step_effects() {
            effects.credit([id]);
        }
    }

    /// Whether details are kept with which a failure can be explained.
    pub fn has_walkthrough(&self) -> bool {
        self.walkthrough.is_some()
    }

    /// Adds the events of a *probe*, a trial recovery on a copy of a disk, to the walkthrough. The
    /// next record has the probe's result.
    pub(crate) fn add_probe_events(&mut self, events: Vec<TraceEvent>) {
        if let Some(walkthrough) = &mut self.walkthrough {
            walkthrough.on_a_copy(events);
        }
    }

    pub fn next_message_number(&mut self) -> u64 {
        self.last_message_number += 1;
        self.last_message_number
    }

    /// The number of messages that the run has sent so far.
    pub fn messages(&self) -> u64 {
        self.last_message_number
    }

    pub fn checkers_mut(&mut self) -> &mut Checkers {
        &mut self.checkers
    }

    /// What the run has shown so far, as the checkers see it.
    pub fn model(&self) -> &ClusterModel {
        self.checkers.model()
    }

    /// The checkers, to be copied: an exploration goes on from their state.
    pub fn checkers(&self) -> &Checkers {
        &self.checkers
    }

    /// Shows in the trace that a step of a single-store plan begins. The checkers don't see this.
    pub fn step(&mut self, step: &Step, time_us: u64, node: NodeId) {
        let text = step.to_string();
        self.add_line(&text);
        if let Some(walkthrough) = &mut self.walkthrough {
            walkthrough.step(step.id, &text, time_us, node);
            walkthrough.effects.begin(step);
        }
    }

    /// Adds a line to the text that is not a record.
    pub fn add_line(&mut self, line: &str) {
        if let Some(text) = &mut self.text {
            text.push_str(line);
            text.push('\n');
        }
    }

    /// The length of the text so far; for [`Recorder::replace_text`].
    pub fn text_len(&self) -> usize {
        self.text.as_ref().map_or(0, String::len)
    }

    /// Replaces the text from this position on by one line.
    pub fn replace_text(&mut self, from: usize, line: &str) {
        if let Some(text) = &mut self.text {
            text.truncate(from);
        }
        self.add_line(line);
    }

    /// Counts a fault that had an effect.
    pub fn fault(&mut self, kind: &'static str) {
        match self.faults.iter_mut().find(|(known, _)| *known == kind) {
            Some((_, count)) => *count += 1,
            None => self.faults.push((kind, 1)),
        }
    }

    /// Reports a measurement that is in no record. The report keeps the maximum for each label.
    pub fn raise(&mut self, label: &'static str, value: u64) {
        self.watermarks.raise(label, value);
    }

    /// Ends the run with a violation that no checker sees. `node` is the node at fault, if it is a
    /// single one.
    pub fn fail(&mut self, node: Option<NodeId>, detail: String) {
        let mut violation = Finding::new(Invariant::NoPanic, detail);
        violation.about.node = node;
        self.own_violation.get_or_insert(violation);
    }

    /// Like [`Recorder::fail`], for a store that did not do what it was asked to do.
    pub fn fail_expectation(&mut self, node: NodeId, detail: String) {
        let mut violation = Finding::new(RuleId::StoreObeys, detail);
        violation.about.node = Some(node);
        self.own_violation.get_or_insert(violation);
    }

    /// Ends the run with this violation, in place of any that a checker has found.
    pub fn violate(&mut self, violation: Finding) {
        self.own_violation.get_or_insert(violation);
    }

    pub fn violation(&self) -> Option<&Finding> {
        self.own_violation
            .as_ref()
            .or_else(|| self.checkers.violation())
    }

    /// Ends the run. `resolved` is the plan with the run's choices filled in, for a replay. Without
    /// a violation, the verdict is `Vacuous` if no fault had an effect.
    pub fn into_report(mut self, resolved: Plan, fs_ops: u64, simulated_us: u64) -> RunReport {
        let violation = self.own_violation.or(self.checkers.finish());
        if let Some(cause) = self.report.outside_fault_model {
            self.faults.extend([(UNNOTICED_LOSS, 1), (cause.name(), 1)]);
        }
        let verdict = match &violation {
            Some(_) if self.report.outside_fault_model.is_some() => Verdict::Vacuous,
            Some(violation) => Verdict::Fail(violation.rule.invariant()),
            None if self.faults.is_empty() => Verdict::Vacuous,
            None => Verdict::Pass,
        };
        if let Some(walkthrough) = &mut self.walkthrough {
            walkthrough.broken_rule = violation.as_ref().map(|found| found.rule);
        }

        let faults = self.faults.into_iter().collect();
        RunReport {
            verdict,
            violation,
            digest: self.digest.value(),
            simulated_us,
            activity: Activity {
                fs_ops,
                ..self.report.activity
            },
            kinds: resolved.kinds(&faults),
            faults,
            sometimes: self.sometimes.counts(),
            watermarks: self.watermarks.highest().clone(),

            resolved,
            trace: self.text,
            walkthrough: self.walkthrough,
            history: self.history.map(History::finish),
            ..self.report
        }
    }

    fn count(&mut self, event: &TraceEvent) {
        match event {
            TraceEvent::Sent(_) => self.report.activity.messages += 1,
            TraceEvent::PowerCut(report) => {
                self.report.activity.crashes += 1;
                // A power cut without any pending effects tested nothing.
                if report.lost > 0 || report.kept > 0 {
                    self.fault("power-cut");
                }
            }
            TraceEvent::Killed => {
                self.report.activity.kills += 1;
                self.fault("kill");
            }
            TraceEvent::Reply { .. } => self.report.activity.client_ops += 1,
            TraceEvent::Leads { .. } => self.report.activity.elections += 1,
            TraceEvent::Engine(Event::RoleChanged { role, .. }) => {
                self.report.activity.elections += u64::from(*role == Role::Leader);
            }
            TraceEvent::Fault { kind } => self.fault(kind),
            TraceEvent::Dropped { why, .. } => match *why {
                "partition" => self.fault("partition"),
                "loss" => self.fault("net-loss"),
                "corrupt" => self.fault("net-corrupt"),
                "queue" => self.fault("net-queue"),
                _ => {}
            },
            TraceEvent::Disk(op) => {
                if let OpOutcome::Injected(fault) = op.outcome {
                    self.fault(fault.observed());
                }
            }
            _ => {}
        }
    }
}
