//! `afterimage log dump --json`: one document, with one record per line. A log may be larger than
//! the memory, so the document is written piece by piece. Its fields are a stable interface.

use std::fmt::Display;

use afterimage_engine::format::{Slot, SnapshotHeader};
use afterimage_engine::inspect::{Decoded, Item, Piece, SegmentFile, SegmentState};
use afterimage_engine::{Membership, NodeId};
use serde::Serialize;
use serde_json::json;

use super::verify::VerifyReport;
use super::words::{kind, segment_state, state};
use crate::error::Error;
use crate::json::Number;
use crate::out::Stream;

/// `dump.rs` calls `begin`, `write_item` for each item in the order of the document, and `end`. The
/// result is `{dir, hard_state: [..], snapshot: {.., chunks}, segments: [{.., records}], others,
/// verify}`.
pub struct Document {
    stream: Stream,
    section: Section,
    /// The innermost list is still empty.
    is_empty: bool,
}

/// The list that is open. The order is that of the document.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Section {
    Slots,
    Chunks,
    Segments,
    Records,
    Others,
}

impl Document {
    pub fn begin(mut stream: Stream, dir: &str) -> Result<Self, Error> {
        stream.put(format!("{{\"dir\":{},\n\"hard_state\":[", json!(dir)))?;
        Ok(Document {
            stream,
            section: Section::Slots,
            is_empty: true,
        })
    }

    pub fn write_item(&mut self, item: &Item<'_>) -> Result<(), Error> {
        match item {
            Item::Slot {
                number,
                slot,
                counts,
            } => self.push_object(slot_fields(*number, slot, *counts)),
            Item::Snapshot {
                len,
                header,
                membership,
            } => self.snapshot(snapshot_fields(*len, header, *membership)),
            Item::BadSnapshot(found) => {
                let fields = Fields::default().with("state", state(found));
                self.snapshot(fields.with("file_bytes", 0))
            }
            Item::Chunk {
                number,
                offset,
                len,
                is_good,
            } => self.push_object(
                Fields::default()
                    .with("number", number)
                    .with("offset", offset)
                    .with("bytes", len)
                    .with("crc_ok", is_good),
            ),
            Item::Segment { len, segment } => {
                self.advance(Section::Segments)?;
                self.open_object(segment_fields(*len, segment), "records")?;
                self.section = Section::Records;
                Ok(())
            }
            Item::Piece(piece) => self.push_object(piece_fields(piece)),
            Item::Unreadable(error) => {
                self.push_object(Fields::default().with("unreadable", error.to_string()))
            }
            Item::Other { name } => {
                self.advance(Section::Others)?;
                self.push_element(json!(name))
            }
        }
    }

    /// Closes the list of slots, which must be the open one. The snapshot is a field's value, so
    /// `is_empty` is set to keep `open_object` from writing a comma.
    fn snapshot(&mut self, snapshot: Fields) -> Result<(), Error> {
        self.stream.put("],\n\"snapshot\":")?;
        self.is_empty = true;
        self.open_object(snapshot, "chunks")?;
        self.section = Section::Chunks;
        Ok(())
    }

    /// Writes an object whose last field is a list that stays open.
    fn open_object(&mut self, fields: Fields, list: &str) -> Result<(), Error> {
        let fields = fields.text();
        let comma = if self.is_empty { "" } else { "," };
        let line = if self.section >= Section::Segments {
            "\n"
        } else {
            ""
        };
        self.stream
            .put(format!("{comma}{line}{{{fields},\"{list}\":["))?;
        self.is_empty = true;
        Ok(())
    }

    fn push_object(&mut self, fields: Fields) -> Result<(), Error> {
        self.push_element(format_args!("{{{}}}", fields.text()))
    }

    /// Adds this JSON to the list that is open.
    fn push_element(&mut self, element: impl Display) -> Result<(), Error> {
        let comma = if self.is_empty { "" } else { "," };
        self.is_empty = false;
        self.stream.put(format!("{comma}\n{element}"))
    }

    /// Closes and opens lists until `to` is the open one: `Segments` or `Others`. `Records` is
    /// nested in a segment, so closing it leads back to `Segments`.
    fn advance(&mut self, to: Section) -> Result<(), Error> {
        while self.section != to {
            let (punctuation, next, is_empty) = match self.section {
                Section::Slots => (
                    "],\n\"snapshot\":null,\n\"segments\":[",
                    Section::Segments,
                    true,
                ),
                Section::Chunks => ("]},\n\"segments\":[", Section::Segments, true),
                Section::Records => ("]}", Section::Segments, false),
                Section::Segments => ("],\n\"others\":[", Section::Others, true),
                Section::Others => break, // no section follows it
            };
            self.stream.put(punctuation)?;
            self.section = next;
            self.is_empty = is_empty;
        }
        Ok(())
    }

    pub fn end(mut self, verify: Option<&VerifyReport>) -> Result<(), Error> {
        self.advance(Section::Others)?;
        self.stream
            .put(format!("],\n\"verify\":{}}}\n", json!(verify)))?;
        self.stream.finish()
    }
}

/// The text of a JSON object without its braces, so that more can follow.
#[derive(Default)]
struct Fields(Vec<u8>);

impl Fields {
    fn with(mut self, name: &str, value: impl Serialize) -> Self {
        let comma = if self.0.is_empty() { "" } else { "," };
        for text in [comma, "\"", name, "\":"] {
            self.0.extend_from_slice(text.as_bytes());
        }
        serde_json::to_writer(&mut self.0, &value).expect("a plain value");
        self
    }

    fn text(&self) -> &str {
        str::from_utf8(&self.0).expect("JSON is text")
    }
}

/// One of the two slots of the hard state file. `counts`: it is the newest valid one.
fn slot_fields(number: usize, slot: &Decoded<Slot>, counts: bool) -> Fields {
    let good = slot.good();
    let vote = good.and_then(|slot| slot.hard_state.vote);
    Fields::default()
        .with("slot", number)
        .with("offset", number * 512)
        .with("state", state(slot))
        .with("counts", counts)
        .with("sequence", good.map(|slot| Number(slot.sequence)))
        .with("term", good.map(|slot| Number(slot.hard_state.term.0)))
        .with("vote", vote.map(|id| Number(id.0)))
        .with("log_id", good.map(|slot| hex(slot.log_id)))
}

fn snapshot_fields(len: u64, header: &SnapshotHeader, membership: Option<&Membership>) -> Fields {
    let ids = |ids: &[NodeId]| ids.iter().map(|id| Number(id.0)).collect::<Vec<_>>();
    Fields::default()
        .with("state", membership.map_or("bad membership", |_| "ok"))
        .with("file_bytes", len)
        .with("last_index", Number(header.last_index.0))
        .with("last_term", Number(header.last_term.0))
        .with("min_generation", Number(header.min_generation))
        .with("data_bytes", Number(header.data_len))
        .with("chunk_bytes", header.chunk_bytes)
        .with("voters", membership.map(|m| ids(&m.voters)))
        .with("learners", membership.map(|m| ids(&m.learners)))
        .with("log_id", hex(header.log_id))
}

fn segment_fields(len: u64, segment: &SegmentFile) -> Fields {
    // From this index on, a newer segment supersedes this one.
    let hidden_from = match segment.state {
        SegmentState::Live { until } => until.map(|index| Number(index.0)),
        _ => None,
    };
    let fields = Fields::default()
        .with("file", &segment.name)
        .with("file_bytes", len)
        .with("state", segment_state(segment.state))
        .with("until", hidden_from)
        .with("header", state(&segment.header));
    let Some(header) = segment.header.good() else {
        return fields;
    };
    fields
        .with("base", Number(header.base.0))
        .with("generation", Number(header.generation))
        .with("prev_term", Number(header.prev.term.0))
        .with("prev_generation", Number(header.prev.generation))
        .with("prev_end", Number(header.prev.end))
        // The highest index known to be durable when this was written.
        .with("floor", Number(header.floor.0))
        .with("created_at_ms", header.created_at_ms)
        .with("log_id", hex(header.log_id))
}

/// A record, or what is there in place of one.
fn piece_fields(piece: &Piece) -> Fields {
    let (offset, what, bytes, header) = match *piece {
        Piece::Record { offset, header, .. } => {
            (offset, "record", header.frame_len() as u64, Some(header))
        }
        Piece::Noise {
            offset,
            len,
            header,
        } => (offset, "noise", len, header),
        Piece::Zeros { offset, len } => (offset, "zeros", len, None),
    };
    let fields = Fields::default()
        .with("offset", offset)
        .with("what", what)
        .with("bytes", bytes);
    let Some(header) = header else { return fields };
    let continues_the_log = matches!(piece, Piece::Record { follows: true, .. });
    fields
        .with("index", Number(header.index.0))
        .with("term", Number(header.term.0))
        .with("kind", kind(&header))
        .with("data_bytes", header.data_len)
        .with("timestamp_ms", header.timestamp_ms)
        .with("sync_floor", Number(header.sync_floor.0))
        .with("crc_ok", matches!(piece, Piece::Record { .. }))
        .with("follows", continues_the_log)
}

/// An identifier as text, because it is not used for calculations.
fn hex(id: u64) -> String {
    format!("{id:016x}")
}
