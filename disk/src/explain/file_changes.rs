//! Compares the files as the program last saw them with the files after a crash. The result goes as
//! JSON into the HTML page of a failure, whose script expects the `serde` names below.

use std::collections::BTreeMap;

use serde::Serialize;

use crate::disk::{Entry, Kind, SimFs};

/// At most this many files are shown.
const FILES_MAX: usize = 12;
/// The first difference is looked for in this many bytes. Whether a file changed at all is decided
/// by the hash of its whole content.
const LOADED_MAX: u64 = 4 << 20;
/// At most this many bytes are shown, as text or as hexadecimal numbers.
const TEXT_MAX: usize = 200;
const HEX_MAX: usize = 32;
/// This many bytes are shown before the first difference.
const CONTEXT: usize = 16;

/// The files before and after a crash.
#[derive(Debug, Serialize)]
pub(super) struct FileChanges {
    #[serde(rename = "files")]
    changed: Vec<ChangedFile>,
    /// If the crash changed nothing: the files that are there.
    #[serde(rename = "there")]
    unchanged: Vec<UnchangedFile>,
    /// How many files are not shown because there are too many.
    #[serde(rename = "more")]
    left_out: usize,
    #[serde(rename = "same")]
    unchanged_count: usize,
}

#[derive(Debug, Serialize)]
struct UnchangedFile {
    path: String,
    #[serde(rename = "file")]
    content: Content,
}

#[derive(Debug, Serialize)]
struct ChangedFile {
    path: String,
    /// `None`: the path did not exist.
    #[serde(rename = "saw")]
    before: Option<Content>,
    #[serde(rename = "left")]
    after: Option<Content>,
}

/// What is shown of one file.
#[derive(Debug, Serialize)]
struct Content {
    /// `file`, or a description such as `a directory`.
    is: String,
    len: u64,
    /// The offset of the first byte that is shown.
    #[serde(rename = "from")]
    offset: usize,
    #[serde(rename = "form")]
    format: Format,
    text: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Serialize)]
#[serde(rename_all = "lowercase")]
enum Format {
    Text,
    Hex,
    Zeros,
}

impl FileChanges {
    /// Compares the disk right before a crash with what the crash left.
    pub fn between(before: &SimFs, after: &SimFs) -> Self {
        let (old_entries, new_entries) = (by_path(before), by_path(after));
        let mut paths: Vec<&String> = old_entries.keys().chain(new_entries.keys()).collect();
        paths.sort_unstable();
        paths.dedup();
        let total = paths.len();
        paths.retain(|path| {
            // `Kind::File` includes the length and a content hash, so this compares contents too.
            let old_kind = old_entries.get(*path).map(|entry| &entry.kind);
            old_kind != new_entries.get(*path).map(|entry| &entry.kind)
        });
        let changed = paths.iter().take(FILES_MAX).map(|&path| {
            let (old, new) = (old_entries.get(path), new_entries.get(path));
            let old_bytes = old.map_or(Vec::new(), |entry| first_bytes(before, entry));
            let new_bytes = new.map_or(Vec::new(), |entry| first_bytes(after, entry));
            let offset = first_difference(&old_bytes, &new_bytes).saturating_sub(CONTEXT);
            ChangedFile {
                path: path.clone(),
                before: old.map(|entry| Content::of(entry, &old_bytes, offset)),
                after: new.map(|entry| Content::of(entry, &new_bytes, offset)),
            }
        });
        let mut changes = FileChanges {
            changed: changed.collect(),
            unchanged: Vec::new(),
            left_out: paths.len().saturating_sub(FILES_MAX),
            unchanged_count: total - paths.len(),
        };
        if changes.changed.is_empty() {
            changes.left_out = total.saturating_sub(FILES_MAX);
            for entry in new_entries.values().take(FILES_MAX) {
                changes.unchanged.push(UnchangedFile {
                    path: entry.path.clone(),
                    content: Content::of(entry, &first_bytes(after, entry), 0),
                });
            }
        }
        changes
    }
}

impl Content {
    fn of(entry: &Entry, bytes: &[u8], offset: usize) -> Self {
        let (is, len) = match &entry.kind {
            Kind::File { len, .. } => ("file".to_owned(), *len),
            Kind::Dir => ("a directory".to_owned(), 0),
            Kind::Symlink { target } => (format!("a link to {target}"), 0),
            Kind::Fifo => ("a pipe".to_owned(), 0),
            Kind::Socket => ("a socket".to_owned(), 0),
        };
        let shown = |offset: usize| readable(&bytes[offset..bytes.len().min(offset + TEXT_MAX)]);
        // A file is shown from its beginning if it is short enough to be shown as a whole.
        let (format, _) = shown(0);
        let len_max = if format == Format::Hex {
            HEX_MAX
        } else {
            TEXT_MAX
        };
        let offset = if bytes.len() <= len_max {
            0
        } else {
            offset.min(bytes.len())
        };
        let (format, text) = shown(offset);
        Content {
            is,
            len,
            offset,
            format,
            text,
        }
    }
}

fn by_path(disk: &SimFs) -> BTreeMap<String, Entry> {
    let entries = disk.entries().into_iter();
    entries.map(|entry| (entry.path.clone(), entry)).collect()
}

/// The first bytes of a file. Empty for anything else.
fn first_bytes(disk: &SimFs, entry: &Entry) -> Vec<u8> {
    let Kind::File { len, .. } = entry.kind else {
        return Vec::new();
    };
    disk.bytes_at(entry.id, 0, len.min(LOADED_MAX) as usize)
}

fn first_difference(one: &[u8], other: &[u8]) -> usize {
    let same = one.iter().zip(other).take_while(|(a, b)| a == b);
    same.count()
}

/// The format that shows these bytes best, and the bytes in that format.
fn readable(bytes: &[u8]) -> (Format, String) {
    if !bytes.is_empty() && bytes.iter().all(|byte| *byte == 0) {
        return (Format::Zeros, String::new());
    }
    let is_text = |c: char| !c.is_control() && c != char::REPLACEMENT_CHARACTER || c == '\n';
    let text = String::from_utf8_lossy(bytes);
    let readable = text.chars().filter(|c| is_text(*c)).count();
    // It counts as text if at least three quarters of it are readable.
    if readable * 4 >= text.chars().count() * 3 {
        let plain = text.chars().map(|c| if is_text(c) { c } else { '·' });
        return (Format::Text, plain.collect());
    }
    let hex = bytes.iter().take(HEX_MAX).map(|byte| format!("{byte:02x}"));
    (Format::Hex, Vec::from_iter(hex).join(" "))
}

#[cfg(test)]
mod tests {
    use afterimage_fs::FileExt;

    use super::*;

    #[test]
    fn mostly_readable_bytes_are_shown_as_text() {
        #[track_caller]
        fn check(bytes: &[u8], format: Format, text: &str) {
            assert_eq!(readable(bytes), (format, text.to_owned()));
        }
        check(b"", Format::Text, "");
        check(b"buy milk\n", Format::Text, "buy milk\n");
        check(b"buy milk\0", Format::Text, "buy milk·");
        check(&[0; 9], Format::Zeros, "");
        check(&[0, 1, 255, b'a'], Format::Hex, "00 01 ff 61");
    }

    #[test]
    fn the_first_difference_is_among_the_bytes_that_are_shown() {
        #[track_caller]
        fn check(len: usize, difference: usize) {
            // Every byte is different, and none is text.
            let old: Vec<u8> = (0..len).map(|at| 0x80 | at as u8).collect();
            let mut new = old.clone();
            new[difference] = 0;
            let [old, new] = [old, new].map(|bytes| {
                let disk = SimFs::new(1);
                let file = disk.process().create_file("f".as_ref()).unwrap();
                file.write_all_at(&bytes, 0).unwrap();
                disk
            });
            let changes = FileChanges::between(&old, &new);
            let [file] = &changes.changed[..] else {
                panic!("one file has changed: {changes:?}");
            };
            let (old, new) = (file.before.as_ref().unwrap(), file.after.as_ref().unwrap());
            assert_eq!((old.format, new.format), (Format::Hex, Format::Hex));
            assert_eq!(old.offset, new.offset);
            assert_ne!(
                old.text, new.text,
                "{len} bytes, of which {difference} differs"
            );
        }
        check(32, 31);
        check(33, 32);
        check(200, 199);
        check(300, 299);
    }
}
