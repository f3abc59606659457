//! Finds the files of this machine that a cluster's commands name.

#![allow(clippy::disallowed_methods)] // The user's programs are real files.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{File, Metadata};
use std::io::{self, BufRead, BufReader};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use walkdir::WalkDir;
use xxhash_rust::xxh3::{Xxh3, xxh3_64};

use super::{ClusterFile, MachineCommand};

pub fn search_path() -> String {
    std::env::var("PATH").unwrap_or_else(|_| "/usr/bin:/bin".to_owned())
}

impl MachineCommand {
    fn search_path(&self) -> String {
        self.env.get("PATH").cloned().unwrap_or_else(search_path)
    }

    /// As its shell in `dir` finds it. Links stay, because a program may look at the name by which it was started.
    pub fn executable(&self, name: &str, dir: &Path) -> Option<PathBuf> {
        let places = if name.contains('/') {
            String::new()
        } else {
            self.search_path()
        };
        let mut candidates = places.split(':').map(|place| dir.join(place).join(name));
        candidates.find(|path| {
            path.metadata()
                .is_ok_and(|it| it.is_file() && it.permissions().mode() & 0o111 != 0)
        })
    }

    /// The words of its arguments and variables that are files, directories or programs, with their paths.
    pub fn named_paths(&self, dir: &Path) -> BTreeMap<String, PathBuf> {
        if self.image.is_some() {
            return BTreeMap::new();
        }
        let is_separator = |c: char| c.is_whitespace() || "=:,;&|<>()'\"`".contains(c);
        let mut words = BTreeSet::new();
        for text in self.args.iter().chain(self.env.values()) {
            words.extend(
                text.split(is_separator)
                    .chain([text.as_str()])
                    .map(str::to_owned),
            );
            words.extend(shlex::split(text).unwrap_or_default());
        }
        let found = words
            .into_iter()
            .filter(|word| !word.is_empty())
            .filter_map(|word| {
                let (file, program) = (
                    Some(dir.join(&word)).filter(|it| it.exists()),
                    self.executable(&word, dir),
                );
                let is_file = word != self.args[0] && file.as_ref().is_some_and(|it| it.is_file());
                Some((word, if is_file { file } else { program.or(file) }?))
            });
        found.filter(|(_, path)| !self.is_private(path)).collect()
    }

    /// Whether the program means its machine's own directory, and not the host's.
    fn is_private(&self, path: &Path) -> bool {
        path.starts_with(&self.data_dir)
            || ["/", "/tmp", "/var", "/var/tmp", "/run", "/dev/shm"]
                .map(Path::new)
                .contains(&path)
            || ["/proc", "/sys", "/dev"]
                .iter()
                .any(|it| path.starts_with(it))
                && !path.starts_with("/dev/shm")
    }

    /// What must stay readable even below `/tmp`. Libraries are beside a file, or beside its `bin`.
    pub fn visible_paths(&self, dir: &Path) -> Vec<PathBuf> {
        let mut paths = Vec::from_iter(self.named_paths(dir).into_values());
        paths.extend(
            self.search_path()
                .split(':')
                .map(PathBuf::from)
                .filter(|it| it.is_absolute() && it.is_dir()),
        );
        let targets = Vec::from_iter(paths.iter().filter_map(|path| path.canonicalize().ok()));
        let paths = Vec::from_iter(paths.iter().flat_map(|path| chain_of_links(path)));
        let mut visible = BTreeSet::from([dir.to_owned()]);
        for path in paths.iter().chain(&targets) {
            let holder = path.parent().filter(|_| path.is_file()).unwrap_or(path);
            let prefix = holder
                .parent()
                .filter(|_| holder.ends_with("bin") || holder.ends_with("sbin"));
            let widest = prefix
                .into_iter()
                .chain([holder, path])
                .find(|it| !self.is_private(it));
            visible.extend(widest.map(|it| it.components().collect()));
        }
        let is_outermost = |path: &&PathBuf| {
            !path
                .ancestors()
                .skip(1)
                .any(|it| visible.contains(it) && !self.is_private(it))
        };
        visible.iter().filter(is_outermost).cloned().collect()
    }
}

/// The path and each further one to which its link leads. The kernel needs them all.
fn chain_of_links(path: &Path) -> impl Iterator<Item = PathBuf> {
    const LINUX_MAX_LINKS: usize = 40;
    let follow = |it: &PathBuf| without_parents(&it.parent()?.join(it.read_link().ok()?));
    std::iter::successors(without_parents(path), follow).take(LINUX_MAX_LINKS + 1)
}

/// Resolves the path up to its last `..`, and keeps the links after that.
fn without_parents(path: &Path) -> Option<PathBuf> {
    let Some(head) = path.ancestors().find(|it| it.ends_with("..")) else {
        return Some(path.to_owned());
    };
    Some(
        head.canonicalize()
            .ok()?
            .join(path.strip_prefix(head).ok()?),
    )
}

/// Where Compose puts its `secrets`, unless they have a `target`.
pub(crate) const SECRETS_DIR: &str = "/run/secrets";
/// A larger file is no key or password.
const SECRET_BYTES_MAX: u64 = 64 << 10;

impl ClusterFile {
    /// The files and directories that the commands name.
    pub fn named_paths(&self, dir: &Path) -> Vec<PathBuf> {
        let named = self.all_commands().map(|command| command.named_paths(dir));
        let images = self.all_commands().flat_map(|command| &command.image);
        let of_images = images.flat_map(|image| image.mounts.values().chain([&image.name]));
        let of_images = of_images.chain(&self.images).map(|path| dir.join(path));
        let of_variables = self.variable_sources.files().map(|path| dir.join(path));
        let named = named.flat_map(BTreeMap::into_values);
        named
            .chain(of_images.chain(of_variables).filter(|path| path.exists()))
            .collect()
    }

    /// Each file that a mount copies, with its path in the container. Then each file of `secrets`,
    /// with its path as listed, because a program of the host needs no mount.
    pub fn given_files(&self, dir: &Path) -> Vec<(PathBuf, PathBuf)> {
        let images = self.all_commands().flat_map(|command| &command.image);
        let mounts = BTreeSet::from_iter(images.flat_map(|image| &image.mounts));
        let mounts = mounts.into_iter().map(|(to, from)| (to, from, false));
        let secrets = self.secrets.iter().map(|secret| (secret, secret, true));
        let mut files = Vec::new();
        for (target, source, follows_links) in mounts.chain(secrets) {
            let source = dir.join(source);
            // A mount reports what can't be read.
            let entries = WalkDir::new(&source)
                .follow_links(follows_links)
                .into_iter()
                .flatten();
            // A link may lead to a secret, as the mount's own source does.
            for file in entries.filter(|entry| entry.path().is_file()) {
                let inner = file.path().iter().skip(source.iter().count());
                let target = Path::new(target).iter().chain(inner).collect();
                files.push((target, file.into_path()));
            }
        }
        files
    }

    /// Masks the files that are secrets, and the secret values in mounted files of variables.
    pub(crate) fn mask_secret_files(&mut self, dir: &Path) -> Result<(), String> {
        // A misspelt name would leave the secret unmasked.
        for secret in &self.secrets {
            let found = dir.join(secret).metadata();
            found.map_err(|error| format!("`secrets` names {secret:?}: {error}"))?;
        }
        for (target, source) in self.given_files(dir) {
            let is_declared = |secret: &String| source.starts_with(dir.join(secret));
            let is_secret = target.starts_with(SECRETS_DIR) || self.secrets.iter().any(is_declared);
            let is_small = |file: Metadata| file.len() <= SECRET_BYTES_MAX;
            let has_variables = [&source, &target].into_iter().any(|path| is_env_file(path));
            // A program prints no binary key as it is, and the mount reports a file that can't be read.
            if (is_secret || has_variables)
                && source.metadata().is_ok_and(is_small)
                && let Ok(text) = std::fs::read_to_string(&source)
            {
                let target = target.to_string_lossy();
                if is_secret {
                    self.variables.add_file(&target, &text);
                }
                self.variables.add_env_file(&target, &text);
            }
        }
        Ok(())
    }

    /// By the words that name the files. `$PATH` is among them, if a program of the host gets it.
    pub fn hashes(&self, dir: &Path) -> BTreeMap<String, String> {
        let hex = |hash: u64| format!("{hash:#018x}");
        let mut files = BTreeMap::from_iter(self.all_commands().flat_map(|it| it.named_paths(dir)));
        files.retain(|_, path| path.is_file());
        let hashes = files.into_iter().map(|(word, path)| {
            let hash = hash_of(&path).map_or("unreadable".to_owned(), hex);
            (self.variables.mask(&word), hash)
        });
        let has_path = self.all_commands().any(|command| command.image.is_none());
        let path = has_path.then(|| ("$PATH".to_owned(), hex(xxh3_64(search_path().as_bytes()))));
        hashes.chain(path).collect()
    }
}

/// As `.env`, `.env.local` and `db.env` are.
fn is_env_file(path: &Path) -> bool {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    name.split('.').skip(1).any(|part| part == "env")
}

fn hash_of(path: &Path) -> io::Result<u64> {
    let (mut file, mut hash) = (
        BufReader::with_capacity(1 << 20, File::open(path)?),
        Xxh3::new(),
    );
    while !file.fill_buf()?.is_empty() {
        hash.update(file.buffer());
        file.consume(file.buffer().len());
    }
    Ok(hash.digest())
}
