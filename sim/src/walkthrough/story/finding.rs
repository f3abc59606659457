//! The first step in explaining a failed run: dispatches on `self.end`, the event that violated an
//! invariant. Each `explain_..` method adds events to the *story* that the user reads, or returns
//! `None` if it does not apply.

use afterimage_engine::Event;

use super::{FindingAndReason, Teller, Tone};
use crate::trace::TraceEvent;
use crate::trace::names::{EntryName, short_all};
use crate::verdict::{Invariant, Violation};

impl Teller<'_> {
    /// Builds the story, and returns its first two sentences: what broke, and why.
    pub(super) fn explain(&mut self, violation: &Violation) -> FindingAndReason {
        let node = self.history.node(self.end);
        let is_about_members = violation.invariant == Invariant::MembershipSafety;
        let found = match (self.what(self.end).clone(), node) {
            // A panic may be unrelated to the last event.
            _ if violation.invariant == Invariant::NoPanic => None,
            (TraceEvent::Reply { .. }, _) => self.explain_stale_read(),
            (TraceEvent::Sent(sent), _) if violation.invariant == Invariant::HardStateMonotonic => {
                self.explain_ignored_term(&sent)
            }
            (TraceEvent::Sent(sent), _) => self.explain_early_message(&sent),
            (TraceEvent::Converged { within_us: None }, _) => self.explain_no_convergence(),
            (TraceEvent::Engine(Event::RoleChanged { .. }), Some(node)) if is_about_members => {
                self.explain_wrong_leader(node)
            }
            (TraceEvent::Engine(Event::Committed { index, .. }), Some(node)) => {
                let members = is_about_members.then(|| {
                    (self.explain_wrong_leader(node))
                        .or_else(|| self.explain_commit_without_majority(node, index))
                });
                (members.flatten())
                    .or_else(|| self.explain_commit_of_leader(node, index))
                    .or_else(|| self.explain_commit_of_follower(node, index))
            }
            (TraceEvent::Engine(Event::SnapshotInstalled { meta, .. }), Some(node))
                if is_about_members =>
            {
                self.explain_members_after_install(node, &meta)
            }
            (TraceEvent::Engine(Event::SnapshotSaved { meta }), Some(node)) => {
                self.explain_members_in_snapshot(node, &meta)
            }
            (TraceEvent::Engine(Event::Applied { entry }), Some(node)) => {
                self.explain_applied(node, EntryName::from(&entry))
            }
            (TraceEvent::Up(contents) | TraceEvent::Read(contents), Some(node)) => {
                match &contents.unreadable {
                    Some(error) => (self.explain_refused_file(node, error))
                        .or_else(|| self.explain_contents(node, &contents, violation)),
                    None => self.explain_contents(node, &contents, violation),
                }
            }
            (TraceEvent::Reopened { contents }, Some(node)) => match &contents {
                Ok(contents) => self.explain_contents(node, contents, violation),
                Err(error) => self.explain_refused_file(node, error),
            },
            (TraceEvent::OpenFailed { error, .. } | TraceEvent::Died { error, .. }, Some(node)) => {
                self.explain_refused_file(node, &error)
            }
            (TraceEvent::Engine(Event::Voted { term, .. }), Some(node)) => {
                self.explain_double_vote(node, term)
            }
            (TraceEvent::Engine(Event::HardStateDurable { hard_state }), Some(node)) => {
                self.explain_double_vote(node, hard_state.term)
            }
            (what, Some(node)) if what.leads().is_some() => self.explain_leader(node),
            _ => None,
        };
        found.unwrap_or_else(|| self.explain_in_checkers_words(violation))
    }

    /// The fallback: the checker's own message, and the last events of the node.
    fn explain_in_checkers_words(&mut self, violation: &Violation) -> FindingAndReason {
        let seen = format!("{}.", short_all(&violation.detail).trim_end_matches('.'));
        let named = violation.about.node.or(self.history.node(self.end));
        if let Some(node) = named {
            self.tell_last_events(node);
        }
        self.say(self.end, Tone::End, seen.clone(), []);
        let Some(node) = named else {
            return (seen, String::new());
        };
        self.tell_election(node, self.end + 1);
        let reason = self.tell_breach(node, None);
        if reason.is_none() && matches!(self.what(self.end), TraceEvent::Up(_)) {
            self.tell_decisions(node);
        }
        (seen, reason.unwrap_or_default())
    }
}
