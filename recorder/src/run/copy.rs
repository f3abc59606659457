//! `--copy`: puts copies of the user's files into the recorded directory.

#![allow(clippy::disallowed_methods)] // This module works on real files.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::{self, File, Metadata, Permissions};
use std::io::{self, Read};
use std::os::unix::fs::{FileExt, FileTypeExt, MetadataExt, PermissionsExt, symlink};
use std::path::{Component, Path, PathBuf};

use rustix::fs::{AtFlags, CWD, FileType, Mode, Timespec, Timestamps, mknodat, utimensat};

use super::RecordError;
use crate::home::RealHome;
use crate::originals::{OWN_DIR, real_link};

/// How many bytes are copied at a time. A piece of zeros becomes a hole.
const PIECE: u64 = 64 << 10;

/// A file or directory that the user has named.
struct Original {
    /// Only its last name may be a symbolic link.
    real: PathBuf,
    /// The path of the copy in the recorded directory.
    copy: PathBuf,
}

pub(crate) struct Copies {
    all: Vec<Original>,
}

impl Copies {
    /// A path below `from` stays as it is, so that the program's arguments can. Any other is copied
    /// to its place in the program's `home`, or else under its last name.
    pub fn find(paths: &[PathBuf], from: &Path, home: &RealHome) -> Result<Self, RecordError> {
        let mut all: Vec<Original> = Vec::new();
        for path in paths {
            let real = fs::canonicalize(from.join(path)).map_err(cannot_copy(path))?;
            let is_name = |part: &Component<'_>| matches!(part, Component::Normal(_));
            let parts = || path.components().filter(|part| *part != Component::CurDir);
            let copy: PathBuf = if parts().all(|part| is_name(&part)) {
                parts().collect()
            } else if let Some(place) = place_in(home, path, &real) {
                place
            } else {
                let name = path.file_name().or(real.file_name());
                name.ok_or_else(|| cannot_copy(path)(io::Error::other("it has no name")))?
                    .into()
            };
            all.push(Original { real, copy });
        }
        // A link to another copy stays a link, as it does within a directory.
        let links = Vec::from_iter(paths.iter().map(|path| real_link(&from.join(path))));
        let plain = all.iter().zip(&links).filter(|(_, link)| link.is_none());
        let plain = Vec::from_iter(plain.map(|(it, _)| it.real.clone()));
        for (original, link) in all.iter_mut().zip(links) {
            if let Some(link) =
                link.filter(|_| plain.iter().any(|it| original.real.starts_with(it)))
            {
                original.real = link;
            }
        }
        Ok(Copies { all })
    }

    /// The path of each copy in the recorded directory.
    pub fn paths(&self) -> impl Iterator<Item = &Path> {
        self.all.iter().map(|original| &*original.copy)
    }

    pub fn copy_into(&self, dir: &Path) -> Result<(), RecordError> {
        let mut copier = Copier {
            copies: self,
            dir,
            copied: BTreeMap::new(),
            inodes: BTreeMap::new(),
        };
        let mut outer_first: Vec<&Original> = self.all.iter().collect();
        outer_first.sort_by_key(|original| &original.copy);
        for Original { real, copy } in outer_first {
            if dir.starts_with(real) {
                let why = "the test directory is in it; set AFTERIMAGE_WORKDIR to another place";
                return refuse(format!("cannot copy {}: {why}", real.display()));
            }
            let parent = dir.join(copy.parent().unwrap_or(copy));
            fs::create_dir_all(parent).map_err(cannot_copy(real))?;
            copier.copy(real, copy)?;
        }
        Ok(())
    }

    /// Where a path without symbolic links is copied to, if it is.
    fn copy_of(&self, real: &Path) -> Option<PathBuf> {
        let mut all = self.all.iter();
        all.find_map(|it| {
            let path = it.copy.join(real.strip_prefix(&it.real).ok()?);
            Some(path.components().collect())
        })
    }
}

/// The name that the user gave counts first: a file in the home may be a link to another place.
fn place_in(home: &RealHome, given: &Path, real: &Path) -> Option<PathBuf> {
    let is_direct = given.components().all(|part| part != Component::ParentDir);
    let place = home.place_of(given).filter(|_| is_direct);
    place.or_else(|| home.place_of(real))
}

struct Copier<'a> {
    copies: &'a Copies,
    dir: &'a Path,
    /// The source of each copy.
    copied: BTreeMap<PathBuf, PathBuf>,
    /// The first copy of each file with several names, by device and inode.
    inodes: BTreeMap<(u64, u64), PathBuf>,
}

impl Copier<'_> {
    fn copy(&mut self, source: &Path, copy: &Path) -> Result<(), RecordError> {
        if let Some(other) = self.copied.insert(copy.to_owned(), source.to_owned()) {
            if other == source || fs::canonicalize(&other).is_ok_and(|other| other == source) {
                return Ok(());
            }
            let [other, source, copy] = [&other, source, copy].map(Path::display);
            return refuse(format!(
                "both {other} and {source} would be copied to {copy}"
            ));
        }
        if copy.to_str().is_none() {
            return refuse(format!("cannot copy {source:?}: its name is not UTF-8"));
        }
        let status = fs::symlink_metadata(source).map_err(cannot_copy(source))?;
        if !status.is_dir() {
            let copied = self.copy_leaf(source, &status, copy);
            return copied.map_err(cannot_copy(source));
        }
        let to = self.dir.join(copy);
        let names = fs::create_dir_all(&to).and_then(|()| {
            let entries = fs::read_dir(source)?;
            entries.map(|entry| Ok(entry?.file_name())).collect()
        });
        let mut names: Vec<OsString> = names.map_err(cannot_copy(source))?;
        // Each recording would contain all earlier ones.
        names.retain(|name| !source.join(name).ends_with(OWN_DIR));
        names.sort();
        for name in names {
            self.copy(&source.join(&name), &copy.join(&name))?;
        }
        set_attributes(&to, &status).map_err(cannot_copy(source))
    }

    fn copy_leaf(&mut self, source: &Path, status: &Metadata, copy: &Path) -> io::Result<()> {
        let (to, kind) = (self.dir.join(copy), status.file_type());
        if kind.is_symlink() {
            return self.copy_link(source, copy);
        }
        if kind.is_fifo() || kind.is_socket() {
            mknodat(
                CWD,
                &to,
                FileType::from_raw_mode(status.mode()),
                Mode::empty(),
                0,
            )?;
            return set_attributes(&to, status);
        }
        if !kind.is_file() {
            return Err(io::Error::other("it is a device"));
        }
        if status.nlink() > 1 {
            let first = self.inodes.entry((status.dev(), status.ino()));
            let first = first.or_insert_with(|| to.clone());
            if *first != to {
                return fs::hard_link(first, to);
            }
        }
        let (from, file) = (File::open(source)?, File::create_new(&to)?);
        let (mut piece, mut len) = (Vec::new(), 0);
        while (&from).take(PIECE).read_to_end(&mut piece)? > 0 {
            if piece.iter().any(|byte| *byte != 0) {
                file.write_all_at(&piece, len)?;
            }
            len += piece.len() as u64;
            piece.clear();
        }
        file.set_len(len)?;
        set_attributes(&to, status)
    }

    /// No link may lead out of the recorded directory: the program could write through it.
    fn copy_link(&mut self, source: &Path, copy: &Path) -> io::Result<()> {
        let (target, to) = (fs::read_link(source)?, self.dir.join(copy));
        let depth = copy.components().count() - 1;
        let ups = target.components().filter(|it| *it == Component::ParentDir);
        let stays_inside = target.is_relative() && ups.count() <= depth;
        let outside = |what| {
            let target = target.display();
            io::Error::other(format!("it is a link to {target}, {what}"))
        };
        let Ok(real) = fs::canonicalize(source) else {
            let dangles = || outside("which does not exist, and is outside of the copy");
            return symlink(stays_inside.then_some(&target).ok_or_else(dangles)?, to);
        };
        match self.copies.copy_of(&real) {
            Some(_) if stays_inside => symlink(target, to),
            Some(path) => symlink(Path::new(&"../".repeat(depth)).join(".").join(path), to),
            None if real.is_dir() => Err(outside("a directory that is not copied; copy it too")),
            None => self.copy_leaf(&real, &fs::metadata(&real)?, copy),
        }
    }
}

fn set_attributes(to: &Path, like: &Metadata) -> io::Result<()> {
    let modified = Timespec {
        tv_sec: like.mtime(),
        tv_nsec: like.mtime_nsec() as _,
    };
    // Reading the original may change its time of access, and each copy should be the same.
    let times = Timestamps {
        last_access: modified,
        last_modification: modified,
    };
    utimensat(CWD, to, &times, AtFlags::empty())?;
    // The copy has another owner, so it gets no set-user-id or set-group-id bit.
    fs::set_permissions(to, Permissions::from_mode(like.mode() & 0o1777))
}

fn cannot_copy(path: &Path) -> impl Fn(io::Error) -> RecordError {
    move |error| RecordError::Setup(format!("cannot copy {}: {error}", path.display()))
}

fn refuse<T>(why: String) -> Result<T, RecordError> {
    Err(RecordError::Setup(why))
}
