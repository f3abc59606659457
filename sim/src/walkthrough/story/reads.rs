//! Explains a stale read in a failure report. A value's *version* is the log index of its write.
//! Events are indexes into the run, and `self.end` is the failing one. `say` reports an event.

use std::collections::BTreeMap;

use afterimage_engine::Index;

use super::{FindingAndReason, Teller, Tone};
use crate::trace::names::EntryName;
use crate::trace::{Operation, TraceEvent};
use crate::walkthrough::data::answered_value;

impl Teller<'_> {
    /// Applies if the failing event answers a read with an older version than some client had seen
    /// before the read began. Returns what broke and why; `None` for other failures.
    pub(super) fn explain_stale_read(&mut self) -> Option<FindingAndReason> {
        let end = self.end;
        let TraceEvent::Reply {
            client,
            sequence,
            reply,
        } = self.what(end)
        else {
            return None;
        };
        let (client, (version, _)) = (*client, answered_value(reply));
        let version = version?;
        let (asked, operation) = self.request(client, *sequence)?;
        let Operation::Get { key } = *operation else {
            return None;
        };
        let (newest, seen) = self.newest_shown(key, asked)?;
        if newest <= version {
            return None;
        }
        let node = self.history.answered_by(end)?;
        let entry = self.entry_of_version(newest, seen);
        if let Some(entry) = entry {
            self.entry = Some(entry);
            self.tell_commit(entry, asked);
        }
        if !self.told.contains_key(&seen) {
            let text = format!("Version {newest} of k{key} has been shown to a client.");
            self.say(seen, Tone::Promise, text, []);
        }
        let text = format!(
            "c{client} asks for k{key}. What it gets must be at least as new as version {newest}."
        );
        self.say(asked, Tone::Promise, text, []);
        let (won, term) = self.tell_election(node, end)?;
        let heard = (self.history.events_of(node, won..end))
            .rfind(|(_, what)| matches!(what, TraceEvent::Delivered { .. }));
        let heard = match heard {
            Some((heard, _)) => format!(
                "it has heard from no other node for {} ms",
                self.history.ms_between(heard, end)
            ),
            None => "no other node has confirmed it".to_owned(),
        };
        let text = format!(
            "n{node} answers by itself, with version {version}: {heard}. To read safely, it had to \
             hear from a majority first."
        );
        self.say(end, Tone::Wrong, text, [asked]);
        self.fix = "Before a read is answered, have a majority confirm who leads.";
        let deposed = (self.history.events(won..end)).find(|(_, what)| what.leads() > Some(term));
        let reason = match deposed {
            Some((deposed, _)) => format!(
                "n{node} answered, a leader that had been deposed {} ms before, without asking a majority.",
                self.history.ms_between(deposed, end)
            ),
            None => format!("n{node} answered, without asking a majority."),
        };
        let finding = format!(
            "c{client} read version {version} of k{key} after version {newest} had been acknowledged."
        );
        Some((finding, reason))
    }

    /// The event in which a client made a request, and what it asked for.
    pub(super) fn request(&self, by_client: u64, number: u64) -> Option<(usize, &Operation)> {
        self.history
            .events(0..self.end)
            .find_map(|(at, what)| match what {
                TraceEvent::Invoke {
                    client,
                    sequence,
                    operation,
                    ..
                } if (*client, *sequence) == (by_client, number) => Some((at, operation)),
                _ => None,
            })
    }

    /// The newest version of `key` in any reply before the event `before`, and that reply's event.
    fn newest_shown(&self, key: u32, before: usize) -> Option<(u64, usize)> {
        let mut asked = BTreeMap::new();
        let mut newest = None;
        for (at, what) in self.history.events(0..before) {
            match what {
                TraceEvent::Invoke {
                    client,
                    sequence,
                    operation,
                    ..
                } => {
                    let (Operation::Put { key, .. } | Operation::Get { key }) = operation;
                    asked.insert((client, sequence), *key);
                }
                TraceEvent::Reply {
                    client,
                    sequence,
                    reply,
                } if asked.get(&(client, sequence)) == Some(&key) => {
                    let version = answered_value(reply).0.unwrap_or(0);
                    if newest.is_none_or(|(newest, _)| version > newest) {
                        newest = Some((version, at));
                    }
                }
                _ => {}
            }
        }
        newest
    }

    /// The entry that wrote this version of a value. Its index is the version, and the node that
    /// answered has it.
    fn entry_of_version(&self, version: u64, seen: usize) -> Option<EntryName> {
        let node = self.history.answered_by(seen)?;
        self.history.log(node, seen).entry(Index(version))
    }
}
