//! Reads the text files that commands take, and prepares the directory in which they leave the
//! plans, pages and recordings of failures.

use std::fs;
use std::io::{self, Write};
use std::path::Path;

use crate::error::Error;

/// The directory for the plans of failing runs, unless `--out` names another one.
pub const DEFAULT_DIR: &str = "target/afterimage";

/// Creates the directory if needed, and checks that a file can be written to it.
pub fn prepare_dir(dir: &Path) -> Result<(), Error> {
    fs::create_dir_all(dir).map_err(Error::io("create", dir))?;
    tempfile::tempfile_in(dir).map_err(Error::io("write to", dir))?;
    Ok(())
}

#[allow(clippy::disallowed_methods)] // The command line's own files are real.
pub fn write(path: &Path, text: &impl ToString) -> Result<(), Error> {
    fs::write(path, text.to_string()).map_err(Error::io("write", path))
}

/// A crash leaves the old text or the new one. A symbolic link and the permissions stay.
pub fn replace(path: &Path, text: &str) -> Result<(), Error> {
    let replace = || {
        let target = fs::canonicalize(path)?;
        let mut file = tempfile::NamedTempFile::new_in(target.parent().unwrap_or(&target))?;
        file.write_all(text.as_bytes())?;
        file.as_file()
            .set_permissions(fs::metadata(&target)?.permissions())?;
        file.as_file().sync_all()?;
        file.persist(target).map(drop).map_err(io::Error::from)
    };
    replace().map_err(Error::io("write", path))
}

#[allow(clippy::disallowed_methods)] // The command line's own files are real.
pub fn read(path: &Path) -> Result<Vec<u8>, Error> {
    fs::read(path).map_err(Error::io("read", path))
}

pub fn read_text(path: &Path) -> Result<String, Error> {
    decode(read(path)?).map_err(|what| Error::in_file(path, what))
}

/// Decodes UTF-8, or UTF-16 as PowerShell writes it. Removes a byte order mark.
pub fn decode(bytes: Vec<u8>) -> Result<String, String> {
    let unit = match bytes[..] {
        [0xff, 0xfe, 0, 0, ..] | [0, 0, 0xfe, 0xff, ..] => {
            return Err("it is UTF-32; save it as UTF-8".to_owned());
        }
        // Without a mark, the zeros in the first two characters give UTF-16 away.
        [0xff, 0xfe, ..] | [1..0x80, 0, 1..0x80, 0, ..] => u16::from_le_bytes,
        [0xfe, 0xff, ..] | [0, 1..0x80, 0, 1..0x80, ..] => u16::from_be_bytes,
        _ => {
            return String::from_utf8(bytes).map(unmarked).map_err(|error| {
                let valid = &error.as_bytes()[..error.utf8_error().valid_up_to()];
                let line = valid.split(|byte| *byte == b'\n').count();
                format!("line {line}: not valid UTF-8")
            });
        }
    };
    let (pairs, odd) = bytes.as_chunks();
    let units: Vec<u16> = pairs.iter().copied().map(unit).collect();
    let text = String::from_utf16(&units).ok().filter(|_| odd.is_empty());
    text.map(unmarked)
        .ok_or_else(|| "it begins like UTF-16, but is not valid UTF-16".to_owned())
}

/// Like [`decode`], for the files that people edit and other programs write: these may be Latin-1.
///
/// Different bytes never become the same text, which could hide a wrong value in a history. So in
/// a file that has UTF-8 too, a stray byte becomes a private-use character. So does a byte that is
/// no visible character in Latin-1.
pub fn decode_leniently(bytes: Vec<u8>) -> Result<String, String> {
    const PRIVATE_USE: u32 = 0x10_fe00;
    let is_8_bit_text = !bytes.contains(&0) && !matches!(bytes[..], [0xfe | 0xff, 0xfe | 0xff, ..]);
    if !is_8_bit_text || str::from_utf8(&bytes).is_ok() {
        return decode(bytes);
    }
    let is_latin_1 = bytes.utf8_chunks().all(|chunk| chunk.valid().is_ascii());
    let character = |&byte: &u8| match byte {
        0xa1.. if is_latin_1 => char::from(byte),
        _ => char::from_u32(PRIVATE_USE + u32::from(byte)).expect("it is in the last plane"),
    };
    let mut text = String::new();
    for chunk in bytes.utf8_chunks() {
        text += chunk.valid();
        text.extend(chunk.invalid().iter().map(character));
    }
    Ok(unmarked(text))
}

fn unmarked(mut text: String) -> String {
    text.drain(..text.len() - text.trim_start_matches('\u{feff}').len());
    text
}
