//! The descriptors that are on their way through a Unix socket.

use std::collections::VecDeque;
use std::mem;
use std::ops::Range;
use std::os::fd::OwnedFd;
use std::rc::Rc;

use super::socket::Link;
use super::{ObjectId, Objects};
use crate::data_dir::DataFile;

#[derive(Clone)]
pub enum Passed {
    /// From the send on, this counts as a reference to the object.
    Object(ObjectId),
    File(Rc<PassedFile>),
}

pub struct PassedFile {
    /// The tracer's descriptor of the sender's open file, whose position and locks it shares.
    pub real: OwnedFd,
    /// For a file of the data directory.
    pub on_disk: Option<Rc<DataFile>>,
}

/// Positions count from the first unread byte of a stream, or from the first unread message.
#[derive(Default)]
pub struct Attachments(VecDeque<(Range<usize>, Vec<Passed>)>);

impl Attachments {
    pub fn push(&mut self, data: Range<usize>, passed: Vec<Passed>) {
        if !passed.is_empty() {
            self.0.push_back((data, passed));
        }
    }

    /// A read ends with the first data that has descriptors.
    pub fn read_limit(&self) -> usize {
        self.0.front().map_or(usize::MAX, |(data, _)| data.end)
    }

    /// The descriptors that come with the data up to `end`.
    pub fn peek(&self, end: usize) -> Vec<Passed> {
        let first = self.0.front().filter(|(data, _)| data.start < end);
        first.map_or(Vec::new(), |(_, passed)| passed.clone())
    }

    /// Follows the removal of the data up to `end`, and returns its descriptors.
    pub fn take(&mut self, end: usize) -> Vec<Passed> {
        let passed = self.peek(end);
        if !passed.is_empty() {
            self.0.pop_front();
        }
        for (data, _) in &mut self.0 {
            *data = data.start - end..data.end - end;
        }
        passed
    }

    pub fn take_all(&mut self) -> Vec<Passed> {
        let all = mem::take(&mut self.0).into_iter();
        all.flat_map(|(_, passed)| passed).collect()
    }
}

impl Objects {
    pub(super) fn retain_passed(&mut self, passed: &[Passed]) {
        for descriptor in passed {
            if let Passed::Object(id) = descriptor {
                self.retain(*id);
            }
        }
    }

    /// Closes descriptors that no process will get.
    pub fn discard(&mut self, passed: impl IntoIterator<Item = Passed>) {
        for descriptor in passed {
            if let Passed::Object(id) = descriptor {
                self.release(id, self.now_ns);
            }
        }
    }

    /// For when no process is left. Sockets that were sent to each other would else stay open.
    pub fn discard_all_passed(&mut self) {
        for id in Vec::from_iter(self.all.keys().copied()) {
            if let Ok(Link::Unix(end)) = self.link(id) {
                let passed = end.attachments.take_all();
                self.discard(passed);
            }
        }
    }
}
