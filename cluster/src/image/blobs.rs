//! Reads the files of an OCI layout or of an archive, by their names.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};

use flate2::bufread::MultiGzDecoder;
use ruzstd::decoding::{FrameDecoder, StreamingDecoder};

use super::cache::Cache;
use super::{ARCHIVE_ENDINGS, BYTES_MAX, resolve};

const GZIP: &[u8] = b"\x1f\x8b";
const ZSTD: &[u8] = b"\x28\xb5\x2f\xfd";
const BUFFER_BYTES: usize = 1 << 20;

pub struct Blobs {
    /// The file name without its endings. A layout often has only tags, and this is their repository.
    pub stem: String,
    kind: Kind,
}

enum Kind {
    Dir(PathBuf),
    Archive {
        file: File,
        /// The offset and the length of each file, by absolute path.
        members: BTreeMap<PathBuf, (u64, u64)>,
        /// `docker save` stores a layer that occurs twice as a link.
        links: BTreeMap<PathBuf, PathBuf>,
    },
}

/// Whether images are at this path. A directory with the sources of an image may have the image's name.
pub fn is_collection(path: &Path) -> bool {
    let has_list = |name| path.join(name).is_file();
    let is_archive = || {
        let mut start = [0; 262];
        let read = File::open(path).and_then(|mut file| file.read_exact(&mut start));
        read.is_ok() && (is_compressed(&start) || start.ends_with(b"ustar"))
    };
    has_list("oci-layout") || path.is_file() && is_archive()
}

fn is_compressed(start: &[u8]) -> bool {
    start.starts_with(GZIP) || start.starts_with(ZSTD)
}

/// The contents, which may be compressed with gzip or zstd.
pub fn decompressed<'a>(input: impl Read + 'a) -> io::Result<Box<dyn Read + 'a>> {
    let mut input = BufReader::with_capacity(BUFFER_BYTES, input);
    let start = input.fill_buf()?;
    Ok(if start.starts_with(GZIP) {
        Box::new(MultiGzDecoder::new(input))
    } else if start.starts_with(ZSTD) {
        Box::new(ZstdFrames::Between(input))
    } else {
        Box::new(input)
    })
}

/// A layer of the kind `zstd:chunked` has many frames, and some that a decoder skips.
enum ZstdFrames<R: Read> {
    Between(R),
    Within(Box<StreamingDecoder<R, FrameDecoder>>),
    Ended,
}

impl<R: BufRead> Read for ZstdFrames<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            *self = match std::mem::replace(self, Self::Ended) {
                Self::Ended => return Ok(0),
                Self::Between(mut input) => match input.fill_buf()?.first() {
                    None => Self::Ended,
                    Some(0x50..=0x5f) => {
                        let mut header = [[0; 4]; 2];
                        input.read_exact(header.as_flattened_mut())?;
                        let mut skipped = (&mut input).take(u32::from_le_bytes(header[1]).into());
                        io::copy(&mut skipped, &mut io::sink())?;
                        Self::Between(input)
                    }
                    Some(_) => Self::Within(
                        StreamingDecoder::new(input)
                            .map_err(io::Error::other)?
                            .into(),
                    ),
                },
                Self::Within(mut frame) => match frame.read(buffer)? {
                    0 if !buffer.is_empty() => Self::Between(frame.into_inner()),
                    count => {
                        *self = Self::Within(frame);
                        return Ok(count);
                    }
                },
            };
        }
    }
}

impl Blobs {
    pub fn open(path: &Path, cache: &Cache) -> Result<Blobs, String> {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let endings = ARCHIVE_ENDINGS.iter().rev();
        let stem = endings.fold(&*name, |name, it| name.strip_suffix(it).unwrap_or(name));
        let stem = stem.to_owned();
        let status = path
            .metadata()
            .map_err(|error| format!("cannot read it: {error}"))?;
        let kind = if status.is_dir() {
            Kind::Dir(path.to_owned())
        } else if status.is_file() {
            index_archive(path, cache)
                .map_err(|error| format!("it is damaged, or no tar archive: {error}"))?
        } else {
            return Err("it is neither a directory nor a regular file".to_owned());
        };
        Ok(Blobs { stem, kind })
    }

    /// A reader of the file, whose limit is its length. Only one may be in use at a time.
    pub fn reader(&self, name: &str) -> io::Result<io::Take<File>> {
        match &self.kind {
            Kind::Dir(dir) => {
                let inner = resolve(Path::new(name), |_| None).map_err(io::Error::other)?;
                let path = PathBuf::from_iter(dir.iter().chain(inner.iter().skip(1)));
                let status = path.metadata()?;
                if !status.is_file() {
                    return Err(io::Error::other("it is not a regular file"));
                }
                Ok(File::open(path)?.take(status.len()))
            }
            Kind::Archive {
                file,
                members,
                links,
            } => {
                let path = resolve(Path::new(name), |path| links.get(path).cloned());
                let member = members.get(&path.map_err(io::Error::other)?);
                let &(offset, len) = member.ok_or(io::ErrorKind::NotFound)?;
                let mut file = file.try_clone()?;
                file.seek(SeekFrom::Start(offset))?;
                Ok(file.take(len))
            }
        }
    }
}

fn index_archive(path: &Path, cache: &Cache) -> io::Result<Kind> {
    let mut file = File::open(path)?;
    if is_compressed(BufReader::new(&file).fill_buf()?) {
        file.rewind()?;
        let mut contents = decompressed(file)?.take(BYTES_MAX);
        file = tempfile::tempfile_in(&cache.dir)?;
        if io::copy(&mut contents, &mut file)? == BYTES_MAX {
            return Err(io::Error::other("it has more than 8 GiB"));
        }
    }
    file.rewind()?;
    let whole_len = file.metadata()?.len();
    let (mut members, mut links) = (BTreeMap::new(), BTreeMap::new());
    // The crate's errors quote the bytes that are no header.
    let bad_header = |_| io::Error::other("a header can't be read");
    for entry in tar::Archive::new(&file).entries_with_seek()? {
        let entry = entry.map_err(bad_header)?;
        let name = resolve(&entry.path()?, |_| None).map_err(io::Error::other)?;
        let (offset, len) = (entry.raw_file_position(), entry.size());
        if offset.saturating_add(len) > whole_len {
            return Err(io::Error::other(format!(
                "it ends within {}",
                name.display()
            )));
        }
        match entry.link_name()? {
            Some(target) if entry.header().entry_type().is_symlink() => {
                links.insert(name, target.into_owned());
            }
            Some(target) => _ = links.insert(name, Path::new("/").join(target)),
            None => _ = members.insert(name, (offset, len)),
        }
    }
    Ok(Kind::Archive {
        file,
        members,
        links,
    })
}

#[test]
fn all_frames_of_zstd_are_read_and_its_metadata_is_skipped() {
    use ruzstd::encoding::{CompressionLevel, compress_to_vec};

    let frame = |text: &str| compress_to_vec(text.as_bytes(), CompressionLevel::Fastest);
    let skippable = b"\x50\x2a\x4d\x18\x03\0\0\0toc".to_vec();
    let layer = [frame("one "), skippable.clone(), frame("two"), skippable].concat();
    let text = io::read_to_string(decompressed(&layer[..]).unwrap());
    assert_eq!(text.unwrap(), "one two");
}
