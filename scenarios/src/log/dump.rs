//! `afterimage log dump`: prints the contents of a store's directory: the two slots of the hard
//! state, the snapshot and its chunks, the segments and their records (see `docs/internals/format.md`).

use std::io::Write;

use afterimage_engine::inspect::{Item, Piece, SegmentFile, SegmentState};
use afterimage_engine::{Membership, NodeId};

use super::dump_json::Document;
use super::verify::{self, Findings, VerifyReport};
use super::words::{kind, segment_state, state};
use crate::cli::LogArgs;
use crate::error::Error;
use crate::out::Out;
use crate::status::Status;

pub fn dump(args: &LogArgs) -> Result<Status, Error> {
    let inspector = super::open_to_read(&args.dir)?;
    let (json, mut out) = args.json.open()?;
    // The items do not show what is missing. A dump is also wanted where a verify fails.
    let findings = Findings::of(&inspector);
    if let Some(sink) = json {
        let dir = inspector.dir().to_string_lossy().into_owned();
        let mut document = Document::begin(sink.into_stream()?, &dir)?;
        let mut items = 0;
        inspector.dump(|item| {
            items += 1;
            document.write_item(&item)
        })?;
        let report = findings
            .as_ref()
            .ok()
            .map(|it| VerifyReport::new(inspector.dir(), it));
        document.end(report.as_ref())?;
        writeln!(out, "{dir}: {items} items")?;
    } else {
        let mut text = Text {
            out: &mut out,
            hidden_from: None,
            segment_is_live: true,
        };
        inspector.dump(|item| text.write_item(&item))?;
    }
    match findings {
        Ok(findings) if findings.is_clean() => {}
        Ok(findings) => verify::print(&mut out, inspector.dir(), &findings)?,
        Err(error) => writeln!(out, "not verified: {error}")?,
    }
    out.flush()?;
    Ok(Status::Ok)
}

/// The text for human readers: a block for each file, a line for each record.
struct Text<'a> {
    out: &'a mut Out,
    /// The index from which a newer segment supersedes the one being printed.
    hidden_from: Option<u64>,
    /// False if the segment being printed is superseded as a whole.
    segment_is_live: bool,
}

impl Text<'_> {
    fn write_item(&mut self, item: &Item<'_>) -> Result<(), Error> {
        match item {
            Item::Slot {
                number,
                slot,
                counts: is_current,
            } => {
                if *number == 0 {
                    writeln!(self.out, "hardstate")?;
                }
                let details = match slot.good() {
                    Some(slot) => {
                        let vote = slot.hard_state.vote;
                        format!(
                            "sequence {}  term {}  vote {}",
                            slot.sequence,
                            slot.hard_state.term,
                            vote.map_or("-".to_owned(), |id| id.to_string()),
                        )
                    }
                    None => state(slot),
                };
                let mark = if *is_current { "  current" } else { "" };
                writeln!(self.out, "  {:>10}  {details}{mark}", number * 512)?;
            }
            Item::Snapshot {
                len,
                header,
                membership,
            } => writeln!(
                self.out,
                "snapshot  {len} B, up to {} of term {}, {} B of data, min generation {}, {}",
                header.last_index,
                header.last_term,
                header.data_len,
                header.min_generation,
                members(*membership),
            )?,
            Item::BadSnapshot(found) => writeln!(self.out, "snapshot  {}", state(found))?,
            Item::Chunk {
                number,
                offset,
                len,
                is_good,
            } => {
                let crc = if *is_good { "ok" } else { "BAD" };
                writeln!(
                    self.out,
                    "  {offset:>10}  chunk {number}  {len} B  crc {crc}"
                )?;
            }
            Item::Segment { len, segment } => self.write_segment(*len, segment)?,
            Item::Piece(piece) => self.write_piece(piece)?,
            Item::Unreadable(error) => writeln!(self.out, "              {error}")?,
            Item::Other { name } => writeln!(self.out, "{name}  not part of the log")?,
        }
        Ok(())
    }

    /// `base` is the segment's first index, `generation` its serial number, and `prev` the record
    /// before it. `floor` is the highest index known to be durable when the header was written. It
    /// is shown only if it is not the usual `base - 1`.
    fn write_segment(&mut self, len: u64, segment: &SegmentFile) -> Result<(), Error> {
        let details = match segment.header.good() {
            Some(header) => {
                let floor = if header.floor < header.base.prev() {
                    format!(", durable up to {}", header.floor)
                } else {
                    String::new()
                };
                format!(
                    "base {}, generation {}, after a record of term {} at {} of generation {}{floor}",
                    header.base,
                    header.generation,
                    header.prev.term,
                    header.prev.end,
                    header.prev.generation,
                )
            }
            None => format!("header: {}", state(&segment.header)),
        };
        let word = segment_state(segment.state);
        (self.hidden_from, self.segment_is_live) = match segment.state {
            SegmentState::Live { until } => (until.map(|index| index.0), true),
            SegmentState::Hidden | SegmentState::Dead => (None, false),
        };
        let below = self.hidden_from.map(|index| format!(" below {index}"));
        let below = below.unwrap_or_default();
        writeln!(
            self.out,
            "{}  {len} B, {word}{below}, {details}",
            segment.name
        )?;
        if segment.header.good().is_some() {
            writeln!(
                self.out,
                "  {:>10}  {:>12} {:>8} {:<10} {:>9} {:>12}  crc",
                "offset", "index", "term", "kind", "bytes", "durable"
            )?;
        }
        Ok(())
    }

    fn write_piece(&mut self, piece: &Piece) -> Result<(), Error> {
        match piece {
            Piece::Record {
                offset,
                header,
                follows,
                ..
            } => {
                let is_hidden = self.hidden_from.is_some_and(|from| header.index.0 >= from);
                // `follows`: its offset, index, term and checksum link fit the previous record.
                let note = match (follows, self.segment_is_live && !is_hidden) {
                    (false, _) => "  out of place",
                    (true, false) => "  hidden",
                    (true, true) => "",
                };
                writeln!(
                    self.out,
                    "  {offset:>10}  {:>12} {:>8} {:<10} {:>9} {:>12}  ok{note}",
                    header.index.0,
                    header.term.0,
                    kind(header),
                    header.data_len,
                    header.sync_floor.0,
                )?;
            }
            Piece::Noise {
                offset,
                len,
                header,
            } => {
                let resemblance = header.map_or(String::new(), |header| {
                    format!(
                        ", begins like record {} of term {}",
                        header.index, header.term
                    )
                });
                writeln!(
                    self.out,
                    "  {offset:>10}  {len} B that are not a record{resemblance}"
                )?;
            }
            Piece::Zeros { offset, len } => {
                writeln!(self.out, "  {offset:>10}  {len} B of zeros up to the end")?;
            }
        }
        Ok(())
    }
}

fn members(membership: Option<&Membership>) -> String {
    let Some(membership) = membership else {
        return "bad membership".to_owned();
    };
    let list = |ids: &[NodeId]| match ids {
        [] => "-".to_owned(),
        ids => Vec::from_iter(ids.iter().map(NodeId::to_string)).join(" "),
    };
    format!(
        "voters {}, learners {}",
        list(&membership.voters),
        list(&membership.learners)
    )
}
