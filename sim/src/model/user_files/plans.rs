//! Reads plans, seed files and directories of them, for every command and for a corpus.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Read};
use std::path::{Path, PathBuf};

use afterimage_disk::recording;

use super::FileError;
use super::atomic::Replacement;
use super::encoding::decode;
use crate::model::Plan;
use crate::model::plan::seed_file::with_plan;

/// Far more than any plan has. A device or a data file is refused without being read to its end.
const FILE_MIB_MAX: u64 = 64;
/// Enough to recognise a recording.
const HEAD_BYTES: usize = 256;

fn unreadable(path: &Path, error: &io::Error) -> FileError {
    FileError::new(path, format!("cannot read it: {error}"))
}

fn bytes_of(path: &Path) -> Result<Vec<u8>, FileError> {
    let (mut bytes, max) = (Vec::new(), FILE_MIB_MAX << 20);
    let read = File::open(path).and_then(|file| file.take(max + 1).read_to_end(&mut bytes));
    let head = &bytes[..bytes.len().min(HEAD_BYTES)];
    let why = match read {
        Err(error) if error.kind() == ErrorKind::IsADirectory => {
            "this is a directory; `regress` runs all plans in one".to_owned()
        }
        Err(error) => return Err(unreadable(path, &error)),
        Ok(_)
            if encoding_rs::UTF_8
                .decode(head)
                .0
                .starts_with(recording::FORMAT) =>
        {
            "this is not a plan; for a recording, use `explore FILE`, or \
             `replay FILE --crash ID --into DIR`"
                .to_owned()
        }
        Ok(length) if length as u64 > max => {
            format!("this is not a plan: it has more than {FILE_MIB_MAX} MiB")
        }
        Ok(_) => return Ok(bytes),
    };
    Err(FileError::new(path, why))
}

/// The text with LF as its line end, and the line end that the file has.
fn read(path: &Path) -> Result<(String, &'static str), FileError> {
    let text = decode(bytes_of(path)?);
    let text = text.map_err(|why| FileError::new(path, format!("this is not a plan: {why}")))?;
    let end = ["\r\n", "\n", "\r"]
        .into_iter()
        .find(|end| text.contains(end));
    Ok((
        text.replace("\r\n", "\n").replace('\r', "\n"),
        end.unwrap_or("\n"),
    ))
}

pub fn text_of(path: &Path) -> Result<String, FileError> {
    Ok(read(path)?.0)
}

/// Puts another plan into a seed file. Its other text and its line ends stay, and it is written as UTF-8.
pub fn replace_plan(path: &Path, plan: &Plan) -> Result<(), FileError> {
    let (text, line_end) = read(path)?;
    let text = with_plan(&text, plan).map_err(|why| FileError::new(path, why))?;
    let new = Replacement::of(path, text.replace('\n', line_end).as_bytes());
    new.and_then(Replacement::commit)
        .map_err(|why| FileError::new(path, format!("cannot write it: {why}")))
}

/// What a directory holds, in the order of the names.
#[derive(Default)]
pub struct Listing {
    /// Named `*.toml` or `*.plan`, in any case.
    pub plans: Vec<PathBuf>,
    /// All else, except for hidden files and `*.md`.
    pub skipped: Vec<FileError>,
}

/// A file in place of the directory is its only plan.
pub fn list(dir: &Path) -> Result<Listing, FileError> {
    let entries = fs::read_dir(dir).and_then(|all| all.map(|it| Ok(it?.path())).collect());
    let mut listing = Listing::default();
    let mut paths: Vec<PathBuf> = match entries {
        Err(error) if error.kind() == ErrorKind::NotADirectory => {
            listing.plans.push(dir.to_owned());
            return Ok(listing);
        }
        entries => entries.map_err(|error| unreadable(dir, &error))?,
    };
    paths.sort();
    for path in paths {
        let has_extension = |end| {
            path.extension()
                .is_some_and(|it| it.eq_ignore_ascii_case(end))
        };
        let is_named_so = has_extension("toml") || has_extension("plan");
        let why = match path.file_name().unwrap_or_default().as_encoded_bytes() {
            // macOS and Emacs put such companions beside a file.
            [b'.', b'_' | b'#', ..] => continue,
            [b'.', ..] if !is_named_so => continue,
            _ if path.is_dir() => "a directory",
            _ if has_extension("md") => continue,
            _ if !is_named_so => "not named *.toml or *.plan",
            _ if fs::metadata(&path).is_ok_and(|it| !it.is_file()) => "not a regular file",
            _ => {
                listing.plans.push(path);
                continue;
            }
        };
        listing.skipped.push(FileError::new(&path, why));
    }
    Ok(listing)
}
