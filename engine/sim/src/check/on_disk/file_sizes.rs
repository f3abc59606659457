//! Adds up the space that a store's files take.

use std::path::Path;

use afterimage_engine::Index;
use afterimage_engine::format::parse_segment_name;
use afterimage_sim::disk::SimFs;
use afterimage_sim::plan::DIR;

/// Each file's name and length, in the order of the names.
pub(crate) struct FileSizes(pub Vec<(String, u64)>);

impl FileSizes {
    pub fn read(disk: &SimFs) -> Option<Self> {
        let (fs, mut files) = (disk.fork().boot(), Vec::new());
        for name in fs.list(Path::new(DIR)).ok()? {
            let bytes = fs.open(&Path::new(DIR).join(&name)).ok()?.len().ok()?;
            files.push((name.into_string().ok()?, bytes));
        }
        files.sort();
        Some(FileSizes(files))
    }

    pub fn named(&self, prefix: &'static str) -> impl Iterator<Item = &(String, u64)> {
        self.0
            .iter()
            .filter(move |(name, _)| name.starts_with(prefix))
    }

    pub fn bytes_of(&self, prefix: &'static str) -> u64 {
        self.named(prefix).map(|(_, bytes)| bytes).sum()
    }

    /// The size of the closed segments that have no entry after `last`.
    pub fn log_upto(&self, last: Index) -> u64 {
        let ends_in_time =
            |next: &str| parse_segment_name(next).is_some_and(|it| it.0 <= last.next());
        let pairs = self.named("log-").zip(self.named("log-").skip(1));
        pairs
            .filter(|(_, next)| ends_in_time(&next.0))
            .map(|(file, _)| file.1)
            .sum()
    }
}
