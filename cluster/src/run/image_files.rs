//! The files that a program of an image sees: those of the image, and the host's that are mounted over them.

#![allow(clippy::disallowed_methods)] // The user's images are real files.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, Metadata};
use std::io;
use std::ops::Bound;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use afterimage_guest::{Layer, LayerEntry};

use crate::image;

/// The limits for the files that are copied at each start or into each disk.
const COPIED_BYTES_MAX: u64 = 64 << 20;
const COPIED_ENTRIES_MAX: usize = 10_000;
/// A machine has its own files there.
pub const SYSTEM_DIRS: [&str; 4] = ["/dev", "/proc", "/sys", "/run/afterimage"];

/// Each path is absolute. Unless a method says otherwise, it must lead through no links.
pub struct ImageFiles {
    pub root: PathBuf,
    pub layer: Layer,
    /// The host's path of each mount.
    pub sources: BTreeMap<PathBuf, PathBuf>,
}

#[derive(Default)]
pub struct CopyBudget {
    bytes: u64,
    entries: usize,
}

impl CopyBudget {
    fn spend(&mut self, bytes: u64) -> Result<(), String> {
        self.bytes = self.bytes.saturating_add(bytes);
        self.entries += 1;
        if self.bytes > COPIED_BYTES_MAX || self.entries > COPIED_ENTRIES_MAX {
            return Err("the limit is 64 MiB in 10,000 files".to_owned());
        }
        Ok(())
    }

    fn read(&mut self, real: &Path, status: &Metadata, mode: u32) -> Result<LayerEntry, String> {
        self.spend(if status.is_file() { status.len() } else { 0 })?;
        let unreadable = |error| format!("cannot read {}: {error}", real.display());
        if status.is_dir() {
            let is_opaque = false;
            Ok(LayerEntry::Dir { mode, is_opaque })
        } else if status.is_file() {
            let bytes = fs::read(real).map_err(unreadable)?.into();
            Ok(LayerEntry::File { mode, bytes })
        } else if status.is_symlink() {
            Ok(LayerEntry::Link(real.read_link().map_err(unreadable)?))
        } else {
            Err(format!(
                "{} is neither a file nor a directory",
                real.display()
            ))
        }
    }
}

/// The mode of a host's file in a mount. The umask of a checkout must not change a run.
fn mounted_mode(status: &Metadata) -> u32 {
    match status.permissions().mode() {
        mode if mode & 0o044 == 0 => mode & 0o100 | 0o600,
        mode if mode & 0o100 == 0 => 0o644,
        _ => 0o755,
    }
}

fn names_in(real: &Path) -> Result<BTreeSet<PathBuf>, String> {
    let names =
        fs::read_dir(real).and_then(|dir| dir.map(|it| Ok(it?.file_name().into())).collect());
    names.map_err(|error| format!("cannot read {}: {error}", real.display()))
}

/// The entry at `top` and those below it. Paths are ordered by their components, so these are adjacent.
pub fn subtree<'a>(
    layer: &'a Layer,
    top: &'a Path,
) -> impl Iterator<Item = (&'a PathBuf, &'a LayerEntry)> {
    let from_top = layer.range::<Path, _>((Bound::Included(top), Bound::Unbounded));
    #[cfg(test)]
    let from_top = from_top.inspect(|_| tests::VISITS.set(tests::VISITS.get() + 1));
    from_top.take_while(move |(path, _)| path.starts_with(top))
}

impl ImageFiles {
    pub fn new(root: PathBuf) -> Self {
        ImageFiles {
            root,
            layer: Layer::new(),
            sources: BTreeMap::new(),
        }
    }

    fn real(&self, path: &Path) -> PathBuf {
        self.root.iter().chain(path.iter().skip(1)).collect()
    }

    /// What the image has at the path, unless the layer hides a directory above it.
    fn in_image(&self, path: &Path) -> Option<Metadata> {
        let is_open = |dir: &Path| match self.layer.get(dir) {
            Some(LayerEntry::Dir { .. }) => self
                .real(dir)
                .symlink_metadata()
                .is_ok_and(|it| it.is_dir()),
            other => other.is_none(),
        };
        let is_shown = path.ancestors().skip(1).all(is_open);
        is_shown.then(|| self.real(path).symlink_metadata().ok())?
    }

    /// The same path without links.
    pub fn resolve(&self, path: &Path) -> Result<PathBuf, String> {
        image::resolve(path, |path| match self.layer.get(path) {
            Some(LayerEntry::Link(target)) => Some(target.clone()),
            Some(_) => None,
            None => self
                .in_image(path)
                .and_then(|_| self.real(path).read_link().ok()),
        })
    }

    pub fn is_dir(&self, path: &Path) -> bool {
        match self.layer.get(path) {
            Some(entry) => matches!(entry, LayerEntry::Dir { .. }),
            None => self.in_image(path).is_some_and(|it| it.is_dir()),
        }
    }

    /// The mode of a regular file. The path may have links.
    pub fn file_mode(&self, path: &Path) -> Option<u32> {
        let path = self.resolve(path).ok()?;
        match self.layer.get(&path) {
            Some(LayerEntry::File { mode, .. }) => Some(*mode),
            Some(_) => None,
            None => {
                (self.in_image(&path).filter(Metadata::is_file)).map(|it| it.permissions().mode())
            }
        }
    }

    /// The path may have links.
    pub fn is_executable(&self, path: &Path) -> bool {
        self.file_mode(path).is_some_and(|mode| mode & 0o100 != 0)
    }

    /// Empty if there is no such file. The path may have links.
    pub fn text(&self, path: &str) -> Result<String, String> {
        if self.file_mode(Path::new(path)).is_none() {
            return Ok(String::new());
        }
        match self.entry(&self.resolve(Path::new(path))?, &mut CopyBudget::default())? {
            LayerEntry::File { bytes, .. } => Ok(String::from_utf8_lossy(&bytes).into_owned()),
            _ => Ok(String::new()),
        }
    }

    /// The paths of a directory's entries. Empty if there is no such directory.
    pub fn list(&self, dir: &Path) -> Result<BTreeSet<PathBuf>, String> {
        let mut paths = BTreeSet::new();
        if self.is_dir(dir) && self.in_image(dir).is_some_and(|it| it.is_dir()) {
            paths.extend(names_in(&self.real(dir))?.iter().map(|name| dir.join(name)));
        }
        let inner = subtree(&self.layer, dir).map(|(path, _)| path);
        paths.extend(inner.filter(|path| path.parent() == Some(dir)).cloned());
        paths.retain(|path| self.layer.get(path) != Some(&LayerEntry::Removed));
        Ok(paths)
    }

    /// The path must exist.
    pub fn entry(&self, path: &Path, budget: &mut CopyBudget) -> Result<LayerEntry, String> {
        if let Some(entry) = self.layer.get(path) {
            return Ok(entry.clone());
        }
        let status = self.in_image(path);
        let status = status.ok_or_else(|| format!("{} has disappeared", path.display()))?;
        budget.read(
            &self.real(path),
            &status,
            status.permissions().mode() & 0o1777,
        )
    }

    /// All that is below a directory.
    pub fn tree(&self, dir: &Path, budget: &mut CopyBudget) -> Result<Layer, String> {
        let mut tree = Layer::new();
        for path in self.list(dir)? {
            tree.extend(self.tree(&path, budget)?);
            tree.insert(path.clone(), self.entry(&path, budget)?);
        }
        Ok(tree)
    }

    /// Makes sure that the layer has this directory.
    pub fn add_dir(&mut self, dir: &Path) -> Result<(), String> {
        let Some(parent) = dir.parent() else {
            return Ok(());
        };
        self.add_dir(parent)?;
        if self.file_mode(dir).is_some() {
            return Err(format!("{} is a file", dir.display()));
        }
        let of_image = self.in_image(dir).filter(|_| self.is_dir(dir));
        let mode = of_image.map_or(0o755, |it| it.permissions().mode() & 0o1777);
        let is_opaque = false;
        self.layer
            .insert(dir.to_owned(), LayerEntry::Dir { mode, is_opaque });
        Ok(())
    }

    /// Copies the host's file or directory over the image's. The target may have links.
    pub fn mount(
        &mut self,
        source: &Path,
        target: &Path,
        budget: &mut CopyBudget,
    ) -> Result<(), String> {
        let target = self.resolve(target)?;
        let is_system = SYSTEM_DIRS.iter().any(|dir| target.starts_with(dir));
        let parent = target.parent().filter(|_| !is_system);
        self.add_dir(parent.ok_or("the machine has its own files there")?)?;
        for hidden in Vec::from_iter(subtree(&self.layer, &target).map(|(path, _)| path.clone())) {
            self.layer.remove(&hidden);
        }
        self.sources.insert(target.clone(), source.to_owned());
        self.copy(source, source.metadata(), &target, budget)
    }

    /// As in a bound directory, a link below the source stays one, and leads to the container's files.
    fn copy(
        &mut self,
        source: &Path,
        status: io::Result<Metadata>,
        target: &Path,
        budget: &mut CopyBudget,
    ) -> Result<(), String> {
        let status =
            status.map_err(|error| format!("cannot read {}: {error}", source.display()))?;
        self.layer.insert(
            target.to_owned(),
            budget.read(source, &status, mounted_mode(&status))?,
        );
        if status.is_dir() {
            for hidden in self.list(target)? {
                self.layer.insert(hidden, LayerEntry::Removed);
            }
            for name in names_in(source)? {
                let inner = source.join(&name);
                self.copy(
                    &inner,
                    inner.symlink_metadata(),
                    &target.join(&name),
                    budget,
                )?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    thread_local! {
        /// The entries of layers that [`subtree`] has looked at.
        pub static VISITS: Cell<usize> = const { Cell::new(0) };
    }

    #[test]
    fn copying_a_volume_looks_at_each_mounted_file_only_a_few_times() {
        const FILES: usize = 200;
        let (image, host) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        for number in 0..FILES {
            fs::write(host.path().join(number.to_string()), "").unwrap();
        }
        let mut files = ImageFiles::new(image.path().to_owned());
        // As bytes, `/data.old` would come between `/data` and its files.
        for target in ["/data/a", "/data.old", "/data/a"] {
            let mounted = files.mount(host.path(), Path::new(target), &mut CopyBudget::default());
            mounted.unwrap();
        }
        let tree = files.tree(Path::new("/data"), &mut CopyBudget::default());
        assert_eq!(tree.unwrap().len(), FILES + 1);
        let visits = VISITS.get();
        assert!((FILES..10 * FILES).contains(&visits), "{visits}");
    }
}
