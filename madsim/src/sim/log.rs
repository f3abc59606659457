//! The record of one run: its crashes and faults, and a digest of all disk activity.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{self, Write};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Duration;

use afterimage_disk::disk::{CrashReport, OpId, OpOutcome, OpRecord};
use afterimage_disk::lines::safe_for_logs;
use afterimage_disk::recording::Stacks;
use madsim::task::NodeId;

use super::cut;
use super::plan::{Choice, Plan};

/// Where an operation was called: the numbers of its own stack, and of the stacks that started its
/// task. Empty unless the run collects stacks.
pub(super) type Site = Vec<u32>;

#[derive(Debug, Default)]
pub(super) struct Log {
    /// Prints every operation and event at once, so that a run that hangs shows them too.
    pub is_verbose: bool,
    pub plan: Plan,
    /// Collected only for the run that a report shows.
    pub stacks: Option<Stacks>,
    /// `DefaultHasher::new` has fixed keys, so the digest is the same in every process.
    hasher: DefaultHasher,
    /// The crashes, the steps, and the operations that met a fault.
    pub events: Vec<Event>,
    /// What the plan allowed and the run came to, in order.
    pub taken: Vec<Choice>,
    /// The faults that the test asked for, and whether each has fired.
    pub expected: BTreeMap<String, bool>,
    /// The names that the nodes have given to files.
    pub files: BTreeSet<String>,
    steps: BTreeMap<String, u64>,
    last_step: Option<(Duration, String)>,
}

#[derive(Debug, Default)]
pub(super) struct Event {
    pub line: String,
    pub site: Site,
    /// Whether the plan decided it. The others are the test's own doing, or consequences.
    pub is_planned: bool,
    /// Of a power cut: the rest of its line, and all rows of its report.
    fates: String,
    /// Of a power cut: the losses that the plan allowed. Others follow from them.
    pub losses: Vec<Loss>,
}

/// What a power cut lost of one operation.
#[derive(Debug)]
pub(super) struct Loss {
    pub choice: Choice,
    pub rows: Vec<String>,
    pub site: Site,
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.line, self.fates)
    }
}

impl Log {
    pub fn new(plan: Plan) -> Self {
        Log {
            plan,
            ..Log::default()
        }
    }

    pub fn expect(&mut self, fault: &str) {
        self.expected.entry(fault.to_owned()).or_default();
    }

    pub fn fired(&mut self, fault: &str) {
        self.expected.insert(fault.to_owned(), true);
    }

    /// Whether the plan allows this, which then counts as done.
    pub fn take(&mut self, choice: Choice) -> bool {
        let is_allowed = self.plan.allows(&choice);
        self.taken.extend(is_allowed.then_some(choice));
        is_allowed
    }

    pub fn step(&mut self, now: Duration, kind: &str, what: &str) -> bool {
        let count = self.steps.entry(kind.to_owned()).or_default();
        *count += 1;
        let name = format!("{kind}.{count}");
        if !self.take(Choice::Fault(name.clone())) {
            return false;
        }
        self.last_step = Some((now, name));
        let line = format!("{:>9.6}s  test    {kind} {what}", now.as_secs_f64());
        self.push(Event {
            line: line.trim_end().to_owned(),
            is_planned: true,
            ..Event::default()
        });
        true
    }

    /// The step that the running task has just taken. Time advances between any two polls.
    pub fn current_step(&self, now: Duration) -> Option<&str> {
        let (time, name) = self.last_step.as_ref()?;
        (*time == now).then_some(name)
    }

    /// The caller's site.
    pub fn site(&mut self) -> Site {
        let Some(stacks) = &mut self.stacks else {
            return Site::new();
        };
        [vec![stacks.capture()], super::call::origin()].concat()
    }

    pub fn operation(&mut self, now: Duration, node: NodeId, op: &OpRecord, is_planned: bool) {
        self.mix((now, node, op));
        let is_event = !matches!(op.outcome, OpOutcome::Ok | OpOutcome::Refused(_));
        if !is_event && !self.is_verbose {
            return;
        }
        // The report of a power cut refers to operations by this number.
        let number = op.kind.mutates().then(|| format!(".{}", op.n));
        let mut line = format!("{}{:<6}", prefix(now, node), number.unwrap_or_default());
        op.write(&mut line, |path| path.into())
            .expect("a String takes any text");
        if !is_event {
            return self.print(&line);
        }
        let site = self.site();
        self.push(Event {
            line,
            site,
            is_planned,
            ..Event::default()
        });
    }

    pub fn power_cut(
        &mut self,
        now: Duration,
        node: NodeId,
        cut: &str,
        report: &CrashReport,
        site_of: impl Fn(OpId) -> Site,
    ) {
        self.mix((node, report));
        let (lost, pending) = (report.lost, report.lost + report.kept);
        let is_whole = lost > 0 && self.take(Choice::Losses { cut: cut.into() });
        let rows = Vec::from_iter(report.fates.iter().filter(|row| !row.kept));
        let mut losses = Vec::new();
        for rows in rows.chunk_by(|a, b| a.op == b.op) {
            let (choice, site) = (cut::loss(cut, rows[0].op), site_of(rows[0].op));
            if is_whole || self.take(choice.clone()) {
                let rows = rows.iter().map(|row| row.line.clone()).collect();
                losses.push(Loss { choice, rows, site });
            }
        }
        let mut fates = format!(": {lost} of {pending} unsynced changes lost");
        for fate in &report.fates {
            write!(fates, "\n{:12}{}", "", fate.line).expect("a String takes any text");
        }
        self.push(Event {
            line: prefix(now, node) + "power cut",
            site: Site::new(),
            is_planned: !losses.is_empty(),
            fates,
            losses,
        });
    }

    pub fn event(&mut self, now: Duration, node: NodeId, text: &str) {
        // Without the time: a look at the disk notices a restart a little sooner.
        self.mix((node, text));
        self.push(Event {
            line: prefix(now, node) + text,
            ..Event::default()
        });
    }

    pub fn mix(&mut self, value: impl Hash) {
        value.hash(&mut self.hasher);
    }

    pub fn digest(&self) -> u64 {
        self.hasher.finish()
    }

    fn push(&mut self, event: Event) {
        self.print(&event);
        self.events.push(event);
    }

    fn print(&self, text: &dyn fmt::Display) {
        if self.is_verbose {
            eprintln!("{}", safe_for_logs(&text.to_string()));
        }
    }
}

fn prefix(now: Duration, node: NodeId) -> String {
    format!("{:>9.6}s  node {node}  ", now.as_secs_f64())
}
