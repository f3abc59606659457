//! Collects the decisions that recovery makes while a store is opened, and builds the [`Report`].

use std::sync::Arc;

use crate::dir::Handle;
use crate::event::Event;
use crate::host::Env;
use crate::log::open_segment::SharedSegment;
use crate::rule::rule;
use crate::sometimes::sometimes;
use crate::store::Report;

/// Sends each decision to `Env::observe` at once, and adds it to the report that the open returns.
#[derive(Default)]
pub(crate) struct Notes {
    /// `None`: the directory is only inspected.
    env: Option<Arc<dyn Env>>,
    pub report: Report,
    /// The store is opened for a node that repairs itself.
    pub is_member: bool,
    /// The caller is `Store::open_strict`, which refuses a damaged last record.
    pub is_strict: bool,
    /// The generation of the newest segment that a strict store has written.
    pub newest_strict: Option<u64>,
    /// A node that repairs itself has written a segment.
    pub has_member_segments: bool,
}

impl Notes {
    pub fn new(env: Arc<dyn Env>) -> Self {
        Notes {
            env: Some(env),
            ..Notes::default()
        }
    }

    pub fn of_member(env: Arc<dyn Env>) -> Self {
        Notes {
            is_member: true,
            ..Notes::new(env)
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

    /// Records that a segment file is not part of the log, and may be deleted.
    pub fn garbage(&mut self, name: String, why: &str) {
        self.say(format!("{name}: {why}"));
        self.report.garbage.push(name);
    }

    /// Records that the log is cut at this offset, at a bad record not known to have been durable.
    pub fn torn_tail(&mut self, file: &Handle, offset: u64) {
        self.report.torn_tail = Some((file.path().to_owned(), offset));
        // `rule!` is `true`, unless a test has planted the bug that breaks this rule.
        self.report.ambiguous_tail = rule!(DoubtfulCutsAreReported);
    }

    /// Records that these segments are dropped, because they come after the cut.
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
