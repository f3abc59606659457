//! Chooses the few operations that show a finding, and says what the crash does to each.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use super::damage::HALF_WRITTEN;
use super::fates::{EventFate, fates};
use super::finding::{Finding, FindingKind};
use super::teller::Teller;
use super::timeline::ReplayedDisk;
use crate::diagnostic::EvidenceLine;
use crate::disk::Part;
use crate::numbers::{grouped, plural};
use crate::recording::{FileNames, Op, named, quoted};

/// Of more operations, only the first and the last ones are shown, and those that the fix names.
const SHOWN_MAX: usize = 6;

impl Teller<'_> {
    /// The last acknowledgement before the loss, and the events on the damaged files in order.
    pub fn story(&self, found: &Finding) -> (Option<usize>, Vec<usize>) {
        let events = &self.recording.events;
        let lost = || found.lost.iter().map(|loss| loss.event);
        // A lost event may come after the fatal one: mapped pages are written back in any order.
        let reported = BTreeSet::from_iter(lost().chain(found.fatal).chain(named_in_fix(found)));
        let first = reported.first().copied().unwrap_or(0);
        let end = reported.last().map_or(0, |last| last + 1);
        let files = BTreeSet::from_iter(lost().filter_map(|event| events[event].op.file()));
        let last_print = (first..end).rfind(|event| events[*event].op.is_print());
        let mut names = FileNames::at(self.recording, first);
        let mut shown = Vec::from_iter((first..end).filter(|event| {
            let op = &events[*event].op;
            let leads_to_file = |path: &str| {
                let mut paths = files.iter().map(|file| names.last(*file));
                paths.any(|file| std::path::Path::new(&*file).starts_with(path))
            };
            let matters = match op {
                Op::Create { .. } => false,
                Op::Print { .. } => Some(*event) == last_print,
                Op::Rename { from: a, to: b } | Op::Exchange { a, b } => {
                    leads_to_file(a) || leads_to_file(b)
                }
                _ => op.file().is_some_and(|file| files.contains(&file)),
            };
            names.follow(op);
            matters || reported.contains(event)
        }));
        if found.missing.iter().any(|missing| missing.pages) {
            // The order of stores to mapped pages is unknown, so show the fatal page last.
            shown.sort_by_key(|event| Some(*event) == found.fatal); // `true` sorts last
        }
        let acknowledgement = events[..first].iter().rposition(|it| it.op.is_print());
        (acknowledgement, shown)
    }

    pub fn evidence(&self, found: &Finding) -> Vec<EvidenceLine> {
        let (acknowledgement, shown) = self.story(found);
        let mut lines = Vec::new();
        if !shown
            .iter()
            .any(|it| self.recording.events[*it].op.is_print())
        {
            lines.extend(acknowledgement.map(|event| self.line(event, "")));
        }
        let early = found.too_early.filter(|early| Some(early) < shown.first());
        lines.extend(early.map(|event| self.line(event, "before the write, so too early")));
        let fates = self.other_fates(found, &shown).unwrap_or_else(|error| {
            let text = format!("more of these may be lost: the recording can't be played: {error}");
            lines.push(EvidenceLine::new(text, ""));
            BTreeMap::new()
        });
        let gap = EvidenceLine::new("...", "");
        for (index, &event) in shown.iter().enumerate() {
            let is_shown = shown.len() <= SHOWN_MAX
                || !(2..shown.len() - 2).contains(&index)
                || named_in_fix(found).any(|named| named == event);
            if is_shown {
                let remark = self.remark(found, event, fates.get(&event).copied());
                lines.push(self.line(event, remark));
            } else if lines.last() != Some(&gap) {
                lines.push(gap.clone());
            }
        }
        lines.push(EvidenceLine::new(
            if found.kill {
                "kill or power cut"
            } else {
                "power cut"
            },
            "",
        ));
        lines.extend(found.too_late.map(|event| self.line(event, "too late")));
        lines.extend(found.harmless_after.map(|end| match found.kind {
            _ if end >= self.recording.events.len() => {
                EvidenceLine::new("...", "any later crash fails too")
            }
            FindingKind::InPlace => self.line(end, "not reached"),
            _ => self.line(end, "not reached; a kill after this is harmless"),
        }));
        lines
    }

    /// A finding lists only the losses that do the harm. The others take a replay of the recording.
    fn other_fates(
        &self,
        found: &Finding,
        shown: &[usize],
    ) -> io::Result<BTreeMap<usize, EventFate>> {
        let is_told = |event: &usize| {
            self.recording.events[*event].op.is_print()
                || found.lost.iter().any(|loss| loss.event == *event)
        };
        if found.kill || shown.iter().all(is_told) {
            return Ok(BTreeMap::new());
        }
        let before = ReplayedDisk::before(self.recording, &found.crash)?;
        fates(
            self.recording,
            &found.crash,
            &before,
            &before.crashed(&found.crash),
        )
    }

    fn remark(&self, found: &Finding, event: usize, fate: Option<EventFate>) -> &'static str {
        let op = &self.recording.events[event].op;
        let part = Part::Size;
        let keeps_length = found.crash.keeps(super::EventEffect { event, part });
        match found.lost.iter().find(|loss| loss.event == event) {
            Some(_) if !matches!(op, Op::Write { .. }) => "not synced, and lost",
            Some(loss) if loss.state == HALF_WRITTEN => "only a part reaches the disk",
            Some(_) if !keeps_length && found.fatal == Some(event) => "is cut short",
            Some(_) if found.fatal == Some(event) => "its data never reaches the disk",
            Some(_) => "not synced, and lost",
            None if op.is_print() && !self.recording.is_of_library() => "counts as acknowledged",
            None => match fate {
                None | Some(EventFate::Kept) => "",
                Some(EventFate::Partial) => "partly lost too",
                Some(EventFate::Lost) => "lost too",
                Some(EventFate::LostWithFile) => "lost with its file",
            },
        }
    }

    fn line(&self, event: usize, remark: &str) -> EvidenceLine {
        let (step, op) = (&self.outline.steps[event], &self.recording.events[event].op);
        let what = match op {
            Op::Print { line } => quoted(line),
            Op::Write { offset, data, .. } => {
                let written = format!("{}, {}", step.path, plural(data.len() as u64, "byte"));
                match offset {
                    0 => written,
                    _ => format!("{written} at {}", grouped(*offset)),
                }
            }
            Op::SetLen { len, .. } => format!("{} to {}", step.path, plural(*len, "byte")),
            Op::Rename { from, to } => format!("{from} -> {to}"),
            Op::Symlink { path, target } => format!("{path} to {target}"),
            Op::Exchange { a, b } => format!("{a} <-> {b}"),
            Op::SyncDir { path } => format!("directory \"{}\"", named(path)),
            _ => named(&step.path).to_owned(),
        };
        // A `page` was changed through a memory map. A library acknowledges by a call.
        let kind = match op {
            op if op.page().is_some() => "store",
            Op::Print { .. } if self.recording.is_of_library() => "ack",
            Op::Sync { .. } | Op::Mode { .. } => self.recording.kinds()[event],
            Op::SyncDir { .. } => "fsync",
            op => op.kind(),
        };
        EvidenceLine {
            number: step.number,
            ..EvidenceLine::new(format!("{kind:<8} {what}"), remark)
        }
    }
}

fn named_in_fix(found: &Finding) -> impl Iterator<Item = usize> {
    found.missing.iter().flat_map(|it| [it.after, it.before])
}
