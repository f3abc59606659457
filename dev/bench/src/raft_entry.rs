//! The entry type with which `peers.rs` benchmarks TiKV's raft-engine. It is TiKV's protobuf
//! message `eraftpb.Entry` (fields: term = 2, index = 3, data = 4), written by hand so that the
//! build needs no protobuf compiler.

use std::any::Any;

use crate::log::Payload;
use protobuf::rt::{bytes_size, read_unknown_or_skip_group, value_size};
use protobuf::wire_format::WireTypeVarint;
use protobuf::{CodedInputStream, CodedOutputStream, Message, ProtobufResult, UnknownFields};

#[derive(Clone, Default, PartialEq, Debug)]
pub struct RaftEntry {
    pub term: u64,
    pub index: u64,
    pub data: Data,
    unknown: UnknownFields,
    cached: protobuf::CachedSize,
}

impl RaftEntry {
    pub fn with_data(index: u64, data: Payload) -> Self {
        RaftEntry {
            term: 1,
            index,
            data: Data::Given(data),
            ..RaftEntry::default()
        }
    }
}

/// The payload, as given by the benchmark or as read back. Two variants, to avoid an extra copy.
#[derive(Clone, PartialEq, Debug)]
pub enum Data {
    Given(Payload),
    Read(Vec<u8>),
}

impl Default for Data {
    fn default() -> Self {
        Data::Read(Vec::new())
    }
}

impl std::ops::Deref for Data {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        match self {
            Data::Given(data) => data,
            Data::Read(data) => data,
        }
    }
}

impl protobuf::Clear for RaftEntry {
    fn clear(&mut self) {
        *self = RaftEntry::default();
    }
}

impl Message for RaftEntry {
    fn descriptor(&self) -> &'static protobuf::reflect::MessageDescriptor {
        unimplemented!("reflection is not used")
    }

    fn is_initialized(&self) -> bool {
        true
    }

    fn merge_from(&mut self, input: &mut CodedInputStream) -> ProtobufResult<()> {
        while !input.eof()? {
            let (field, wire) = input.read_tag_unpack()?;
            match field {
                2 => self.term = input.read_uint64()?,
                3 => self.index = input.read_uint64()?,
                4 => self.data = Data::Read(input.read_bytes()?),
                _ => read_unknown_or_skip_group(field, wire, input, &mut self.unknown)?,
            }
        }
        Ok(())
    }

    fn write_to_with_cached_sizes(&self, out: &mut CodedOutputStream) -> ProtobufResult<()> {
        out.write_uint64(2, self.term)?;
        out.write_uint64(3, self.index)?;
        out.write_bytes(4, &self.data)
    }

    fn compute_size(&self) -> u32 {
        let size = value_size(2, self.term, WireTypeVarint)
            + value_size(3, self.index, WireTypeVarint)
            + bytes_size(4, &self.data);
        self.cached.set(size);
        size
    }

    fn get_cached_size(&self) -> u32 {
        self.cached.get()
    }

    fn get_unknown_fields(&self) -> &UnknownFields {
        &self.unknown
    }

    fn mut_unknown_fields(&mut self) -> &mut UnknownFields {
        &mut self.unknown
    }

    fn as_any(&self) -> &dyn Any {
        self
    }

    fn new() -> Self {
        RaftEntry::default()
    }

    fn default_instance() -> &'static Self {
        unimplemented!("the default instance is not used")
    }
}

pub struct RaftEntryExt;

impl raft_engine::MessageExt for RaftEntryExt {
    type Entry = RaftEntry;

    fn index(entry: &RaftEntry) -> u64 {
        entry.index
    }
}
