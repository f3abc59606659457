//! Compares the files as the program last saw them with the files after a crash. The result goes as
//! JSON into the HTML page of a failure, whose script expects these field names.

use std::collections::BTreeMap;

use serde::Serialize;
use serde_json::{Value, json};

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

#[derive(Debug, Clone, Copy, PartialEq, Serialize)]
#[serde(rename_all = "lowercase")]
enum Format {
    Text,
    Hex,
    Zeros,
}

/// Compares the disk right before a crash with what the crash left.
pub(super) fn file_changes(before: &SimFs, after: &SimFs) -> Value {
    let mut paths: BTreeMap<String, [Option<Entry>; 2]> = BTreeMap::new();
    for (side, disk) in [before, after].into_iter().enumerate() {
        for entry in disk.entries() {
            paths.entry(entry.path.clone()).or_default()[side].replace(entry);
        }
    }
    // `Kind::File` includes the length and a content hash, so this compares contents too.
    let kind = |entry: &Option<Entry>| Some(entry.as_ref()?.kind.clone());
    let (same, changed): (Vec<_>, Vec<_>) = paths
        .iter()
        .partition(|(_, [old, new])| kind(old) == kind(new));
    let files = changed.iter().take(FILES_MAX).map(|(path, [old, new])| {
        let (saw, left) = (first_bytes(before, old), first_bytes(after, new));
        let shared = saw.iter().zip(&left).take_while(|(a, b)| a == b).count();
        let from = shared.saturating_sub(CONTEXT);
        json!({ "path": path, "saw": content(old, &saw, from), "left": content(new, &left, from) })
    });
    // If the crash changed nothing, the page shows the files that are there.
    let listed = if changed.is_empty() { &same[..] } else { &[] };
    let there = listed.iter().take(FILES_MAX).map(|(path, [_, new])| {
        json!({ "path": path, "file": content(new, &first_bytes(after, new), 0) })
    });
    json!({
        "files": Vec::from_iter(files),
        "there": Vec::from_iter(there),
        "more": (changed.len() + listed.len()).saturating_sub(FILES_MAX),
        "same": same.len(),
    })
}

/// What is shown of one file, if it exists.
fn content(entry: &Option<Entry>, bytes: &[u8], offset: usize) -> Option<Value> {
    let (is, len) = match &entry.as_ref()?.kind {
        Kind::File { len, .. } => ("file".to_owned(), *len),
        Kind::Dir => ("a directory".to_owned(), 0),
        Kind::Symlink { target } => (format!("a link to {target}"), 0),
        Kind::Fifo => ("a pipe".to_owned(), 0),
        Kind::Socket => ("a socket".to_owned(), 0),
    };
    let shown = |offset: usize| readable(&bytes[offset..bytes.len().min(offset + TEXT_MAX)]);
    // A file is shown from its beginning if it is short enough to be shown as a whole.
    let is_whole = bytes.len() <= HEX_MAX || bytes.len() <= TEXT_MAX && shown(0).0 != Format::Hex;
    let offset = if is_whole { 0 } else { offset.min(bytes.len()) };
    let (format, text) = shown(offset);
    Some(json!({ "is": is, "len": len, "from": offset, "form": format, "text": text }))
}

/// The first bytes of a file. Empty for anything else.
fn first_bytes(disk: &SimFs, entry: &Option<Entry>) -> Vec<u8> {
    match entry.as_ref().map(|entry| (entry.id, &entry.kind)) {
        Some((id, Kind::File { len, .. })) => disk.bytes_at(id, 0, LOADED_MAX.min(*len) as usize),
        _ => Vec::new(),
    }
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
            let changes = file_changes(&old, &new);
            let [file] = &changes["files"].as_array().unwrap()[..] else {
                panic!("one file has changed: {changes:?}");
            };
            let (old, new) = (&file["saw"], &file["left"]);
            assert_eq!([&old["form"], &new["form"]], ["hex"; 2]);
            assert_eq!(old["from"], new["from"]);
            assert_ne!(
                old["text"], new["text"],
                "{len} bytes, of which {difference} differs"
            );
        }
        check(32, 31);
        check(33, 32);
        check(200, 199);
        check(300, 299);
    }
}
