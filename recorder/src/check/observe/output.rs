//! The standard output of an observer. Thousands of states have the same one, which is kept once.

use std::collections::BTreeMap;
use std::fs::File;
use std::hash::{DefaultHasher, Hasher};
use std::io::{self, BufRead, BufReader, Read, Seek};
use std::path::Path;
use std::sync::{Arc, Mutex};

use crate::lock;

/// Beyond this many bytes in all, outputs are still compared, but no difference can be shown.
const KEPT_MAX: usize = 256 << 20;
/// A longer line is read in pieces.
const LINE_MAX: u64 = 1 << 20;

#[derive(Debug, Clone, Default)]
pub struct Output {
    /// The length and the hash.
    key: (usize, u64),
    pub text: Option<Arc<[u8]>>,
    /// What it has said on standard error, even with status 0. It is only quoted.
    pub error: Option<String>,
}

impl Output {
    pub fn is_empty(&self) -> bool {
        self.key.0 == 0
    }
}

impl PartialEq for Output {
    fn eq(&self, other: &Self) -> bool {
        self.key == other.key
    }
}

#[derive(Default)]
pub struct Outputs(Mutex<Kept>);

#[derive(Default)]
struct Kept {
    texts: BTreeMap<(usize, u64), Arc<[u8]>>,
    len: usize,
}

impl Outputs {
    /// Reads an output. `dir` may differ from state to state, and is replaced by `DIR`.
    pub fn read(&self, mut file: File, dir: &Path) -> io::Result<Output> {
        file.rewind()?;
        let mut file = BufReader::new(file);
        let dir = dir.to_string_lossy();
        let (mut text, mut line) = (Vec::new(), Vec::new());
        let (mut len, mut hasher) = (0, DefaultHasher::new());
        while file.by_ref().take(LINE_MAX).read_until(b'\n', &mut line)? > 0 {
            for chunk in line.utf8_chunks() {
                let masked = chunk.valid().replace(&*dir, "DIR");
                for bytes in [masked.as_bytes(), chunk.invalid()] {
                    hasher.write(bytes);
                    len += bytes.len();
                    if len <= KEPT_MAX {
                        text.extend_from_slice(bytes);
                    }
                }
            }
            line.clear();
        }
        let key = (len, hasher.finish());
        let mut kept = lock(&self.0);
        if !kept.texts.contains_key(&key) && kept.len + len <= KEPT_MAX {
            kept.len += len;
            kept.texts.insert(key, text.into());
        }
        let text = kept.texts.get(&key).cloned();
        Ok(Output {
            key,
            text,
            error: None,
        })
    }
}
