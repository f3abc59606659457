//! Reads the text files that commands take, and prepares the directory in which they leave the
//! plans, pages and recordings of failures.

use std::fs;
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

#[allow(clippy::disallowed_methods)] // The command line's own files are real.
pub fn read(path: &Path) -> Result<Vec<u8>, Error> {
    fs::read(path).map_err(Error::io("read", path))
}

pub fn read_text(path: &Path) -> Result<String, Error> {
    decode(read(path)?).map_err(|what| Error::in_file(path, what))
}

/// Decodes UTF-8, or UTF-16 with a byte order mark, as PowerShell writes it. Removes the mark.
pub fn decode(bytes: Vec<u8>) -> Result<String, String> {
    let unit = match bytes[..] {
        [0xff, 0xfe, ..] => u16::from_le_bytes,
        [0xfe, 0xff, ..] => u16::from_be_bytes,
        _ => {
            let mut text = String::from_utf8(bytes).map_err(|error| {
                let valid = &error.as_bytes()[..error.utf8_error().valid_up_to()];
                let line = valid.split(|byte| *byte == b'\n').count();
                format!("line {line}: not valid UTF-8")
            })?;
            text.drain(..text.len() - text.trim_start_matches('\u{feff}').len());
            return Ok(text);
        }
    };
    let (pairs, odd) = bytes[2..].as_chunks();
    let units: Vec<u16> = pairs.iter().copied().map(unit).collect();
    let text = String::from_utf16(&units).ok().filter(|_| odd.is_empty());
    text.ok_or_else(|| "it has the byte order mark of UTF-16, but is not valid UTF-16".to_owned())
}
