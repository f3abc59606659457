//! What is known about the elements of one set or queue, and its verdict.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde_json::Value;

use super::{Collection, Function, Invocation};
use crate::Wrong;
use crate::counts::counted;
use crate::numbers::Numbers;
use crate::parse::{bad_field, register_value};

/// A message names this many elements.
const NAMED_MAX: usize = 5;

pub(super) const NOTHING_ACKNOWLEDGED: CollectionVerdict =
    CollectionVerdict::Inconclusive("no element was acknowledged");

/// All numbers are lines.
#[derive(Default)]
struct Element {
    /// The invocations of its adds, except those that have failed.
    attempts: BTreeSet<usize>,
    acknowledged: Option<usize>,
    first_seen: Option<usize>,
    /// The same among the reads that are not marked as final. Those may come from copies that lag.
    seen_early: Option<usize>,
}

/// A successful `read` or `drain`.
struct WholeRead {
    invoked: usize,
    ended: usize,
    is_final: bool,
    elements: BTreeSet<String>,
}

#[derive(Default)]
pub(super) struct Contents {
    elements: BTreeMap<String, Element>,
    /// The reads that are marked as final, or else the read that began last.
    final_reads: Vec<WholeRead>,
    /// These are open or have an unknown outcome, so they may have removed elements unseen.
    unknown_dequeues: usize,
    unknown_drains: usize,
}

/// Each element comes with a line, and they are in the order of those lines.
#[derive(Debug, PartialEq, Eq)]
pub enum CollectionVerdict {
    Intact,
    /// The lines are those of the acknowledgements, or else of the first reads. The read that lacks the elements ends at `read`.
    /// Up to `excused` of them may have gone to dequeues whose outcome is unknown.
    Lost {
        elements: Vec<(usize, String)>,
        read: usize,
        excused: usize,
        /// So many of them were only read, which shows that their adds have taken effect.
        unacknowledged: usize,
    },
    /// The lines are those of the reads that returned the elements.
    Unexpected(Vec<(usize, String)>),
    Inconclusive(&'static str),
}

impl Contents {
    /// Returns the element of an add.
    pub fn invoke(
        &mut self,
        line: usize,
        function: Function,
        value: &Value,
        numbers: &Numbers,
    ) -> Result<Option<String>, Wrong> {
        self.unknown_dequeues += usize::from(function == Function::Dequeue);
        self.unknown_drains += usize::from(function == Function::Drain);
        if function != Function::Add {
            return Ok(None);
        }
        if value.is_null() {
            return Err(Wrong::Missing("value"));
        }
        let name = register_value(value, numbers)?;
        let element = self.elements.entry(name.clone()).or_default();
        // A second add would hide the loss of the first.
        if element.acknowledged.is_some() {
            return Err(bad_field(
                "value",
                value,
                "a new element: it was acknowledged before",
            ));
        }
        element.attempts.insert(line);
        Ok(Some(name))
    }

    /// The operation has ended with `ok` or `fail`.
    pub fn settle(&mut self, function: Function) {
        self.unknown_dequeues -= usize::from(function == Function::Dequeue);
        self.unknown_drains -= usize::from(function == Function::Drain);
    }

    pub fn fail(&mut self, open: Invocation) {
        if let Some(element) = open.element {
            let attempts = &mut self.elements.entry(element).or_default().attempts;
            attempts.remove(&open.line);
        }
    }

    pub fn succeed(
        &mut self,
        line: usize,
        function: Function,
        open: Invocation,
        value: &Value,
        numbers: &Numbers,
    ) -> Result<(), Wrong> {
        if let Some(expected) = open.element {
            let got = register_value(value, numbers)?;
            if !value.is_null() && got != expected {
                return Err(Wrong::Differs {
                    line: open.line,
                    field: "value",
                    got,
                    expected,
                });
            }
            self.elements
                .entry(expected)
                .or_default()
                .acknowledged
                .get_or_insert(line);
            return Ok(());
        }
        let values = match (function, value) {
            (Function::Dequeue, Value::Null) => &[],
            (Function::Dequeue, one) => std::slice::from_ref(one),
            (_, Value::Array(all)) => &all[..],
            _ if let Some(edn_set) = value["elements"].as_array() => edn_set,
            _ => return Err(bad_field("value", value, "an array of elements")),
        };
        let mut elements = BTreeSet::new();
        for value in values {
            let name = register_value(value, numbers)?;
            let element = self.elements.entry(name.clone()).or_default();
            element.first_seen.get_or_insert(line);
            if !open.is_final {
                element.seen_early.get_or_insert(line);
            }
            elements.insert(name);
        }
        let is_last = |other: &WholeRead| !other.is_final && other.invoked < open.line;
        if function != Function::Dequeue && (open.is_final || self.final_reads.iter().all(is_last))
        {
            self.final_reads.retain(|other| other.is_final);
            self.final_reads.push(WholeRead {
                invoked: open.line,
                ended: line,
                is_final: open.is_final,
                elements,
            });
        }
        Ok(())
    }

    /// The elements for which `line_of` gives a line.
    fn select(&self, line_of: impl Fn(&str, &Element) -> Option<usize>) -> Vec<(usize, String)> {
        let all = self.elements.iter();
        let mut found =
            Vec::from_iter(all.filter_map(|(name, it)| Some((line_of(name, it)?, name.clone()))));
        found.sort();
        found
    }

    pub fn keep_marked_reads_only(&mut self) {
        self.final_reads.retain(|read| read.is_final);
    }

    /// Afterwards an element is missing only if each final read lacks it.
    pub fn merge_final_reads(&mut self) {
        let merged = self.final_reads.drain(..).reduce(|mut all, read| {
            all.invoked = all.invoked.min(read.invoked);
            all.ended = all.ended.max(read.ended);
            all.elements.extend(read.elements);
            all
        });
        self.final_reads.extend(merged);
    }

    /// In an intact history, only dequeues with an unknown outcome explain such elements.
    pub fn has_unseen_elements(&self) -> bool {
        self.unknown_dequeues > 0
            && self
                .elements
                .values()
                .any(|it| it.acknowledged.is_some() && it.first_seen.is_none())
    }

    pub fn check(&self, kind: Collection) -> CollectionVerdict {
        use CollectionVerdict::{Inconclusive, Intact, Lost, Unexpected};
        let unexpected = self.select(|_, it| {
            it.first_seen
                .filter(|seen| it.attempts.first().is_none_or(|added| added > seen))
        });
        if !unexpected.is_empty() {
            return Unexpected(unexpected);
        }
        let mut is_covered = false;
        for read in &self.final_reads {
            let mut elements = self.select(|name, it| {
                it.acknowledged.filter(|_| match kind {
                    Collection::Set => !read.elements.contains(name),
                    Collection::Queue => it.first_seen.is_none(),
                })
            });
            is_covered |= elements.iter().all(|(line, _)| *line < read.invoked);
            elements.retain(|(line, _)| *line < read.invoked);
            let is_early = |line: &usize| *line < read.invoked;
            let only_read = self.select(|name, it| {
                let is_missing = kind == Collection::Set && !read.elements.contains(name);
                let is_listed = it.acknowledged.is_some_and(|line| is_early(&line));
                (it.seen_early.filter(is_early)).filter(|_| is_missing && !is_listed)
            });
            let unacknowledged = only_read.len();
            elements.extend(only_read);
            elements.sort();
            if elements.len() > self.unknown_dequeues {
                return match self.unknown_drains {
                    0 => Lost {
                        elements,
                        read: read.ended,
                        excused: self.unknown_dequeues,
                        unacknowledged,
                    },
                    _ => Inconclusive(
                        "elements are missing, but a drain whose outcome is unknown may have taken them",
                    ),
                };
            }
        }
        if self.elements.values().all(|it| it.acknowledged.is_none()) {
            NOTHING_ACKNOWLEDGED
        } else if is_covered {
            Intact
        } else {
            Inconclusive("no successful read or drain began after the last acknowledgement")
        }
    }
}

impl fmt::Display for CollectionVerdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let elements = match self {
            Self::Intact => return f.write_str("no element is lost"),
            Self::Inconclusive(why) => return f.write_str(why),
            Self::Lost {
                elements,
                excused,
                unacknowledged,
                ..
            } => {
                let noun = if *unacknowledged > 0 {
                    "acknowledged or previously read element"
                } else {
                    "acknowledged element"
                };
                write!(f, "the final read lacks {}", counted(elements.len(), noun))?;
                if *excused > 0 {
                    write!(
                        f,
                        ", of which dequeues with an unknown outcome explain only {excused}"
                    )?;
                }
                elements
            }
            Self::Unexpected(elements) => {
                let count = counted(elements.len(), "element");
                write!(
                    f,
                    "reads returned {count} that nobody had added, or whose add failed"
                )?;
                elements
            }
        };
        let named = Vec::from_iter(
            elements
                .iter()
                .take(NAMED_MAX)
                .map(|(_, name)| name.as_str()),
        );
        let more = if elements.len() > NAMED_MAX {
            " and more"
        } else {
            ""
        };
        write!(f, ": {}{more}", named.join(", "))
    }
}
