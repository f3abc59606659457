//! The record of one run: its crashes and faults as text, and a digest of all disk activity.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Duration;

use afterimage_disk::disk::{CrashReport, OpOutcome, OpRecord};
use madsim::task::NodeId;

#[derive(Debug, Default)]
pub(super) struct Log {
    /// Prints every operation and event at once, so that a run that hangs shows them too.
    is_verbose: bool,
    /// `DefaultHasher::new` has fixed keys, so the digest is the same in every process.
    hasher: DefaultHasher,
    /// The crashes and the operations that met a fault.
    pub events: Vec<String>,
    /// The faults that the test asked for, and whether each has fired.
    pub expected: BTreeMap<String, bool>,
}

impl Log {
    pub fn new(is_verbose: bool) -> Self {
        Log {
            is_verbose,
            ..Log::default()
        }
    }

    pub fn expect(&mut self, fault: &str) {
        self.expected.entry(fault.to_owned()).or_default();
    }

    pub fn fired(&mut self, fault: &str) {
        self.expected.insert(fault.to_owned(), true);
    }

    pub fn operation(&mut self, now: Duration, node: NodeId, op: &OpRecord) {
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
        self.print(&line);
        if is_event {
            self.events.push(line);
        }
    }

    pub fn power_cut(&mut self, now: Duration, node: NodeId, report: &CrashReport) {
        let (lost, pending) = (report.lost, report.lost + report.kept);
        let mut text = format!("power cut: {lost} of {pending} unsynced changes lost");
        for fate in &report.fates {
            write!(text, "\n{:12}{fate}", "").expect("a String takes any text");
        }
        self.event(now, node, &text);
    }

    pub fn event(&mut self, now: Duration, node: NodeId, text: &str) {
        let line = prefix(now, node) + text;
        self.mix(&line);
        self.print(&line);
        self.events.push(line);
    }

    pub fn mix(&mut self, value: impl Hash) {
        value.hash(&mut self.hasher);
    }

    pub fn digest(&self) -> u64 {
        self.hasher.finish()
    }

    fn print(&self, line: &str) {
        if self.is_verbose {
            eprintln!("{line}");
        }
    }
}

fn prefix(now: Duration, node: NodeId) -> String {
    format!("{:>9.6}s  node {node}  ", now.as_secs_f64())
}
