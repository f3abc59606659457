//! Lists a directory tree as text, so that tests can compare two trees.

use std::collections::BTreeMap;
use std::fs;
use std::io::Read;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::Path;

use rustix::fs::{Advice, fadvise};

/// One line per path: `name #file mode xlinks`, then the kind, or a file's length and hash. Files
/// are numbered in order of appearance, so hard links share a number.
pub fn tree(dir: &Path) -> String {
    let mut lines = String::new();
    list(dir, dir, &mut BTreeMap::new(), &mut lines);
    lines
}

fn list(root: &Path, dir: &Path, seen: &mut BTreeMap<u64, usize>, lines: &mut String) {
    let mut paths: Vec<_> = fs::read_dir(dir)
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .collect();
    paths.sort();
    for path in paths {
        let metadata = fs::symlink_metadata(&path).unwrap();
        let next = seen.len();
        let number = *seen.entry(metadata.ino()).or_insert(next);
        let kind = metadata.file_type();
        let what = match &path {
            _ if kind.is_dir() => "dir".into(),
            path if kind.is_symlink() => format!("-> {}", fs::read_link(path).unwrap().display()),
            _ if kind.is_fifo() => "fifo".into(),
            _ if kind.is_socket() => "socket".into(),
            path => format!("{} bytes {:x}", metadata.len(), hash(&read(path))),
        };
        let name = path.strip_prefix(root).unwrap().display();
        let (mode, links) = (metadata.mode() & 0o7777, metadata.nlink());
        *lines += &format!("{name} #{number} {mode:o} x{links} {what}\n");
        if kind.is_dir() {
            list(root, &path, seen, lines);
        }
    }
}

/// Evicts the file from the page cache first, so that the filesystem itself answers the read.
fn read(path: &Path) -> Vec<u8> {
    let mut file = fs::File::open(path).unwrap();
    fadvise(&file, 0, None, Advice::DontNeed).unwrap();
    let mut bytes = Vec::new();
    file.read_to_end(&mut bytes).unwrap();
    bytes
}

fn hash(bytes: &[u8]) -> u64 {
    use std::hash::{DefaultHasher, Hash, Hasher};
    let mut hasher = DefaultHasher::new();
    bytes.hash(&mut hasher);
    hasher.finish()
}
