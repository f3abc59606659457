//! Compares real files with the tree. That finds the stores to memory maps, which make no system
//! call, and at the end of a run any change that the tracer has missed.

use std::fs::{self, File, Metadata, Permissions};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt, PermissionsExt};
use std::path::Path;

use rustix::fs::{Access, OFlags, SeekFrom, access, fcntl_setfl, seek};

use super::mirror::Mirror;
use crate::capture::log::{Caller, WHOLE_WRITE, WriteInfo};
use crate::capture::node::Kind;
use crate::capture::notes::Note;
use crate::capture::tree::{ROOT, Tree};
use crate::tmpdir;

const PAGE: u64 = 4096;
/// How many bytes are compared at a time.
const PIECE: u64 = 64 << 10;
/// A mapped file with more data is not compared before each `write`: that would take milliseconds.
const LARGE: u64 = 16 << 20;

/// Runs `read` while this process may read the file or directory, whatever mode it has.
pub fn with_access<T>(path: &Path, read: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
    let metadata = path.metadata()?;
    let (needed, bits) = if metadata.is_dir() {
        (Access::READ_OK | Access::EXEC_OK, 0o500)
    } else {
        (Access::READ_OK, 0o400)
    };
    if metadata.mode() & bits == bits || access(path, needed).is_ok() {
        return read();
    }
    fs::set_permissions(path, Permissions::from_mode(metadata.mode() | bits))?;
    let result = read();
    fs::set_permissions(path, metadata.permissions())?;
    result
}

/// The first piece from the offset `from` on in which the file differs from its node: its offset,
/// and the file's bytes. Holes that both have are skipped.
fn next_difference(
    (tree, node): (&Tree, u64),
    file: &File,
    mut from: u64,
) -> io::Result<Option<(u64, Vec<u8>)>> {
    let content = tree.content(node).map_err(os_error)?;
    while from < content.len() {
        let mut data = content.next_data(from).unwrap_or(content.len());
        // A short hole is compared along with the data after it. A hole at the end has no such data.
        if data >= content.len().min(from + PAGE) {
            data = match seek(file, SeekFrom::Data(from)) {
                Ok(real) => data.min(real),
                Err(rustix::io::Errno::NXIO) => data,
                Err(_) => from, // The filesystem does not show its holes.
            };
        }
        if data >= content.len() {
            break;
        }
        from = from.max(data / PAGE * PAGE);
        if let Some(bytes) = difference_at((tree, node), file, from)? {
            return Ok(Some((from, bytes)));
        }
        from += PIECE;
    }
    Ok(None)
}

/// The file's bytes in the piece at `offset`, unless they are those of its node.
fn difference_at(
    (tree, node): (&Tree, u64),
    file: &File,
    offset: u64,
) -> io::Result<Option<Vec<u8>>> {
    let recorded = tree.read(node, offset, PIECE).map_err(os_error)?;
    let mut bytes = vec![0; recorded.len()];
    file.read_exact_at(&mut bytes, offset)?;
    Ok((bytes != recorded).then_some(bytes))
}

pub fn os_error(errno: fuser::Errno) -> io::Error {
    io::Error::from_raw_os_error(errno.code())
}

impl Mirror {
    pub fn import_content(
        &mut self,
        node: u64,
        path: &Path,
        metadata: &Metadata,
    ) -> io::Result<()> {
        let file = with_access(path, || File::open(path))?;
        // The program must find the time of access that the setup left. Only the owner may ask.
        let _ = fcntl_setfl(&file, OFlags::NOATIME);
        let mut from = 0;
        while let Ok(start) = seek(&file, SeekFrom::Data(from)) {
            from = seek(&file, SeekFrom::Hole(start))?.min(start + PIECE);
            let mut bytes = vec![0; (from - start) as usize];
            file.read_exact_at(&mut bytes, start)?;
            let written = self.tree.write(node, start, &bytes, WriteInfo::default());
            written.map_err(os_error)?;
        }
        // What `fallocate` has reserved looks like a hole.
        if metadata.blocks() * 512 >= metadata.len() {
            self.tree.space.take(node, 0, metadata.len());
        }
        Ok(())
    }

    /// `may_skip`: if the file is large, this can wait for the next operation.
    pub fn record_stores(&mut self, node: u64, may_skip: bool) -> io::Result<()> {
        let (Some(pin), tree) = (self.pins.get_mut(&node), &mut self.tree) else {
            return Ok(());
        };
        if may_skip && tree.content(node).is_ok_and(|of| of.allocated() > LARGE) {
            pin.is_behind = true;
            return Ok(());
        }
        let is_behind = std::mem::take(&mut pin.is_behind);
        let mut from = 0;
        while let Some((offset, mut bytes)) = next_difference((tree, node), &pin.file, from)? {
            from = offset + PIECE;
            // Adjacent pieces go together, so that a store across their border stays one event.
            while bytes.len() < WHOLE_WRITE
                && let Some(more) = difference_at((tree, node), &pin.file, from)?
            {
                bytes.extend(more);
                from += PIECE;
            }
            tree.log.caller = Caller::default(); // The thread that stored is not known.
            let written = tree.write_changed_sectors(node, offset, &bytes);
            written.map_err(os_error)?;
        }
        if from > 0 {
            if is_behind {
                tree.log.note(Note::LargeMap);
            }
            let metadata = pin.file.metadata()?;
            self.refresh(node, &metadata);
        }
        Ok(())
    }

    /// Call this when the program has ended. An error says why the recording can't be trusted.
    pub fn verify(&mut self) -> io::Result<()> {
        self.catch_up(/* is_write */ false);
        if self.trouble.is_none()
            && let Some(difference) = self.compare(ROOT, &self.root)?
        {
            self.fail(format!(
                "{difference}, so it was changed by a call that is not understood, or by a process \
                 that the program did not start"
            ));
        }
        self.trouble.as_ref().map_or(Ok(()), |why| {
            Err(io::Error::other(format!(
                "ptrace did not see all that was done, so nothing is tested: {why}. \
                 Try `--recorder fuse`"
            )))
        })
    }

    /// The first difference between a node and the file at `path`, in words.
    fn compare(&self, node: u64, path: &Path) -> io::Result<Option<String>> {
        let differs = |path: &Path, how: &str| {
            let path = path.strip_prefix(&self.root).unwrap_or(path);
            Ok(Some(format!(
                "`{}` {how}",
                Path::new(".").join(path).display()
            )))
        };
        let metadata = match path.symlink_metadata() {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                return differs(path, "is in the recording, but not in the directory");
            }
            metadata => metadata?,
        };
        let recorded = self.tree.node(node).map_err(os_error)?;
        if self.known(&metadata) != Some(node) {
            return differs(path, "is another file than in the recording");
        }
        if recorded.mode != metadata.mode() & 0o7777 {
            return differs(path, "has another mode than in the recording");
        }
        match &recorded.kind {
            Kind::File(of) if of.content.len() != metadata.len() => {
                differs(path, "has another length than in the recording")
            }
            Kind::File(_) => {
                let file = with_access(path, || File::open(path))?;
                match next_difference((&self.tree, node), &file, 0)? {
                    Some(_) => differs(path, "has other bytes than in the recording"),
                    None => Ok(None),
                }
            }
            Kind::Symlink(target) if fs::read_link(path)? != Path::new(target) => {
                differs(path, "has another target than in the recording")
            }
            Kind::Dir(dir) => with_access(path, || {
                for entry in fs::read_dir(path)? {
                    let entry = entry?;
                    if self.tree.lookup(node, &entry.file_name()).is_err() {
                        return differs(
                            &entry.path(),
                            "is in the directory, but not in the recording",
                        );
                    }
                }
                let compare = |(name, child)| {
                    let path = match (node, name) {
                        // A run on a crash state has it inside.
                        (ROOT, tmpdir::NAME) if !path.join(name).exists() => {
                            path.with_extension(tmpdir::EXTENSION)
                        }
                        _ => path.join(name),
                    };
                    self.compare(child, &path).transpose()
                };
                dir.iter().find_map(compare).transpose()
            }),
            _ => Ok(None),
        }
    }
}
