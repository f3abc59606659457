//! Records the decisions of an open, in the order of its file operations.

use std::sync::Arc;

use crate::dir::Handle;
use crate::event::Event;
use crate::host::Env;
use crate::log::open_segment::SharedSegment;
use crate::report::Report;
use crate::rule::rule;
use crate::sometimes::sometimes;

/// Passes each decision to the observer at once, and all of them to the caller at the end.
#[derive(Default)]
pub(crate) struct Notes {
    /// `None`: the directory is only inspected.
    env: Option<Arc<dyn Env>>,
    pub report: Report,
}

impl Notes {
    pub fn new(env: Arc<dyn Env>) -> Self {
        Notes {
            env: Some(env),
            report: Report::default(),
        }
    }

    /// Records a decision, as text for people.
    pub fn say(&mut self, what: impl Into<String>) {
        let what = what.into();
        self.report.decisions.push(what.clone());
        if let Some(env) = &self.env {
            env.observe(Event::Decided { what });
        }
    }

    /// A segment that does not count.
    pub fn garbage(&mut self, name: String, why: &str) {
        self.say(format!("{name}: {why}"));
        self.report.garbage.push(name);
    }

    /// The log was cut here, at the first bytes that are not known to have been durable.
    pub fn torn_tail(&mut self, file: &Handle, offset: u64) {
        self.report.torn_tail = Some((file.path().to_owned(), offset));
        self.report.ambiguous_tail = rule!(DoubtfulCutsAreReported);
    }

    /// These segments follow the cut, so they don't count.
    pub fn torn_segments(&mut self, torn: &[SharedSegment]) {
        for segment in torn {
            sometimes!(TornSegmentsCut);
            let name = segment.header.file_name();
            self.say(format!(
                "{name}: not known to be synced, and what it follows is not there: torn off"
            ));
            self.report.torn_segments.push(name);
        }
    }
}
