//! A member notices a missing file by its file `member`, which can't know the newest files yet.

use std::collections::BTreeMap;

use afterimage_engine::Event;

use super::witness::SAVES_UNTIL_DURABLE;

/// For each new file, how often `member` was saved since.
#[derive(Clone, Default)]
pub(super) struct NewFiles(BTreeMap<String, u32>);

impl NewFiles {
    pub fn gets_name(&mut self, name: &str) {
        self.0.insert(name.to_owned(), 0);
    }

    /// A member that recorded a file before its name is synced would take a power cut for damage. That
    /// sync can be slow, so the count begins again when the member starts to use the file.
    #[inline]
    pub fn observe(&mut self, event: &Event) {
        match event {
            Event::SegmentCreated { base, generation } => {
                self.gets_name(&format!("log-{:020}-{generation:016x}.seg", base.0));
            }
            Event::SnapshotSaved { .. } | Event::SnapshotInstalled { .. } => {
                self.gets_name("snapshot");
            }
            _ => {}
        }
    }

    pub fn saves(&mut self) {
        self.0.retain(|_, saves| {
            *saves += 1;
            *saves < SAVES_UNTIL_DURABLE
        });
    }

    pub fn contains(&self, name: &str) -> bool {
        self.0.contains_key(name)
    }
}
