//! Reads the real files in a container's directory for assertions.
//!
//! An `open` of such a file gives a stream instead. But a program can also create one exclusively, or
//! rename or link one into the directory, and a failed assertion in it must not go unread.

use std::collections::BTreeMap;
use std::fs;
use std::mem;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustix::fs::OFlags;
use rustix::io::Errno;

use super::Sandbox;
use super::tree::read_file;
use crate::data_dir::own_path;
use crate::interface::{ASSERTIONS_PATH, Event, GuestError, Stream};

/// Whether an entry at this path is for assertions.
pub fn is_for_assertions(path: &Path) -> bool {
    let usual = Path::new(ASSERTIONS_PATH);
    path.parent() == usual.parent() && path.extension() == usual.extension()
}

#[derive(Default)]
struct SeenFile {
    bytes: Arc<[u8]>,
    /// The length of the beginning that has been passed on.
    passed_len: usize,
}

impl SeenFile {
    fn pass_on(&mut self, end: usize, events: &mut Vec<Event>) {
        let new = &self.bytes[self.passed_len..end.max(self.passed_len)];
        self.passed_len += new.len();
        let text = String::from_utf8_lossy(new);
        events
            .extend((text.lines()).map(|line| Event::Line(Stream::AssertionFile, line.to_owned())));
    }
}

#[derive(Default)]
pub struct AssertionFiles(BTreeMap<PathBuf, SeenFile>);

impl AssertionFiles {
    /// Adds the new lines to `events`. An incomplete line waits, unless its file is gone or `has_stopped`.
    pub fn read(
        &mut self,
        sandbox: &Sandbox,
        has_stopped: bool,
        events: &mut Vec<Event>,
    ) -> Result<(), GuestError> {
        let present = contents(sandbox)?;
        for (path, mut seen) in mem::take(&mut self.0) {
            if present
                .get(&path)
                .is_some_and(|bytes| bytes.starts_with(&seen.bytes))
            {
                self.0.insert(path, seen);
            } else {
                seen.pass_on(seen.bytes.len(), events);
            }
        }
        for (path, bytes) in present {
            let lines_len = bytes
                .iter()
                .rposition(|byte| *byte == b'\n')
                .map_or(0, |at| at + 1);
            let end = if has_stopped { bytes.len() } else { lines_len };
            let seen = self.0.entry(path).or_default();
            seen.bytes = bytes;
            seen.pass_on(end, events);
        }
        Ok(())
    }
}

fn contents(sandbox: &Sandbox) -> Result<BTreeMap<PathBuf, Arc<[u8]>>, GuestError> {
    let mut all = BTreeMap::new();
    // Without an image, the directory is read-only.
    if sandbox.container.is_none() {
        return Ok(all);
    }
    let dir = Path::new(ASSERTIONS_PATH)
        .parent()
        .expect("it is in a directory");
    let opened_dir = sandbox.open_dir(dir)?;
    for entry in fs::read_dir(own_path(&opened_dir))? {
        let path = dir.join(entry?.file_name());
        if !is_for_assertions(&path) {
            continue;
        }
        let opened = match sandbox.open_path(&path, OFlags::empty()) {
            // A link that leads nowhere.
            Err(Errno::NOENT | Errno::NOTDIR | Errno::LOOP) => continue,
            opened => opened?,
        };
        let real = &own_path(&opened);
        let status = &real.metadata()?;
        if status.is_file() {
            let bytes = read_file(real, &path, status)?;
            all.insert(path, bytes);
        }
    }
    Ok(all)
}
