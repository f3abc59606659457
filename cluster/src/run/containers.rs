//! Makes a program from an image, with the image's entrypoint, command, variables, user and directory.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use afterimage_guest::{ASSERTIONS_PATH, Container, Layer, LayerEntry, Program};
use xxhash_rust::xxh3::Xxh3;

use super::image_files::{CopyBudget, ImageFiles, SYSTEM_DIRS, subtree};
use crate::file::{ImageUse, MachineCommand, fill_data_of_image};
use crate::image::Image;

const DEFAULT_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
/// Where the whole disk is, unless it is one volume.
const DISK_DIR: &str = "/run/afterimage/disk";
const DEFAULT_VOLUME: &str = "/data";
/// Outside of Antithesis this library is a stub, and an SDK that finds it here writes no assertions.
const INSTRUMENTATION: &str = "/usr/lib/libvoidstar.so";
/// Where programs that are linked with that library still find it.
const LIBRARY_DIR: &str = "/run/afterimage/lib";
/// Like the root of a disk that is one volume.
const VOLUME_ROOT: LayerEntry = LayerEntry::Dir {
    mode: 0o700,
    is_opaque: false,
};

/// An image as one table of the cluster file uses it.
pub struct Prepared {
    image: Arc<Image>,
    pub files: ImageFiles,
    container: Arc<Container>,
    home: String,
    working_dir: PathBuf,
    /// The value of `{data}`.
    first_volume: PathBuf,
    pub data_dir: PathBuf,
    /// What a new disk has, by relative path.
    pub disk_files: Layer,
    /// Of each mount, by its path on the host.
    pub hashes: BTreeMap<String, String>,
}

/// The fields of the line in `/etc/passwd` or `/etc/group` that has this name or number.
fn find_line<'a>(text: &'a str, wanted: &str) -> Option<Vec<&'a str>> {
    let field = if wanted.parse::<u32>().is_ok() { 2 } else { 0 };
    let mut lines = text.lines().map(|line| Vec::from_iter(line.split(':')));
    lines.find(|fields| fields.get(field) == Some(&wanted))
}

/// The IDs of the user and the group, and the home directory, for `USER` or `USER:GROUP`.
fn account(files: &ImageFiles, spec: &str) -> Result<(u32, u32, String), String> {
    let (user, group) = spec.split_once(':').unwrap_or((spec, ""));
    let user = if ["", "root"].contains(&user) {
        "0"
    } else {
        user
    };
    let (users, groups) = (files.text("/etc/passwd")?, files.text("/etc/group")?);
    let number = |line: &Option<Vec<&str>>, field: usize| line.as_ref()?.get(field)?.parse().ok();
    let line = find_line(&users, user);
    let user_id = user.parse().ok().or(number(&line, 2));
    let group_id = match group {
        "" => number(&line, 3).or(Some(0)),
        "root" => Some(0),
        _ => group.parse().ok().or(number(&find_line(&groups, group), 2)),
    };
    Ok((
        user_id.ok_or_else(|| format!("its /etc/passwd has no user {user}"))?,
        group_id.ok_or_else(|| format!("its /etc/group has no group {group}"))?,
        line.and_then(|it| it.get(5).copied())
            .unwrap_or("/")
            .to_owned(),
    ))
}

/// Those that the file names come first. None is within another.
fn volumes(files: &ImageFiles, image: &Image, usage: &ImageUse) -> Result<Vec<PathBuf>, String> {
    let declared = image
        .config
        .volumes
        .iter()
        .flat_map(BTreeMap::keys)
        .map(Path::new);
    let mut all: Vec<PathBuf> = Vec::new();
    for (index, path) in usage
        .data_dirs
        .iter()
        .map(PathBuf::as_path)
        .chain(declared)
        .enumerate()
    {
        let path = files.resolve(path)?;
        let overlaps = |dir: &&str| path.starts_with(dir) || Path::new(dir).starts_with(&path);
        if SYSTEM_DIRS.iter().any(overlaps) || path == Path::new("/etc") {
            if index < usage.data_dirs.len() {
                return Err(format!("{} can't be a data directory", path.display()));
            }
        } else if !all.iter().any(|outer| path.starts_with(outer)) {
            all.retain(|inner| !inner.starts_with(&path));
            all.push(path);
        }
    }
    if all.is_empty() {
        all.push(files.resolve(Path::new(DEFAULT_VOLUME))?);
    }
    Ok(all)
}

fn hash_of(layer: &Layer, below: &Path) -> String {
    let mut hash = Xxh3::new();
    for (path, entry) in subtree(layer, below) {
        hash.update(path.as_os_str().as_encoded_bytes());
        match entry {
            LayerEntry::File { mode, bytes } => {
                hash.update(&mode.to_le_bytes());
                hash.update(bytes);
            }
            LayerEntry::Link(target) => hash.update(target.as_os_str().as_encoded_bytes()),
            _ => {}
        }
    }
    format!("{:#018x}", hash.digest())
}

fn move_instrumentation(files: &mut ImageFiles) -> Result<(), String> {
    let usual = Path::new(INSTRUMENTATION);
    if files.file_mode(usual).is_none() {
        return Ok(());
    }
    let library = files.entry(&files.resolve(usual)?, &mut CopyBudget::default())?;
    let (dir, name) = usual
        .parent()
        .zip(usual.file_name())
        .expect("it is in a directory");
    let dir = files.resolve(dir)?;
    files.add_dir(&dir)?;
    files.add_dir(Path::new(LIBRARY_DIR))?;
    files.layer.insert(dir.join(name), LayerEntry::Removed);
    files
        .layer
        .insert(Path::new(LIBRARY_DIR).join(name), library);
    Ok(())
}

impl Prepared {
    /// `dir` is the cluster file's. Only a node `has_disk`.
    pub fn new(
        image: Arc<Image>,
        usage: &ImageUse,
        dir: &Path,
        has_disk: bool,
    ) -> Result<Self, String> {
        let mut files = ImageFiles::new(image.root.clone());
        let (mut hashes, mut budget) = (BTreeMap::new(), CopyBudget::default());
        for (target, source) in &usage.mounts {
            (files.mount(&dir.join(source), Path::new(target), &mut budget))
                .map_err(|why| format!("cannot mount {source} at {target}: {why}"))?;
            let hash = hash_of(&files.layer, &files.resolve(Path::new(target))?);
            hashes.insert(format!("mount {source}"), hash);
        }
        move_instrumentation(&mut files)?;
        let config = &image.config;
        let spec = usage.user.as_ref().or(config.user.as_ref());
        let (user, group, home) = account(&files, spec.map_or("", String::as_str))?;
        let working_dir = usage.workdir.as_ref().or(config.working_dir.as_ref());
        let working_dir = files.resolve(Path::new(working_dir.map_or("/", String::as_str)))?;
        let all_volumes = volumes(&files, &image, usage)?;
        for dir in all_volumes.iter().chain([&working_dir]) {
            files.add_dir(dir)?;
        }
        let on_disk = if has_disk { &all_volumes[..] } else { &[] };
        let (mut disk_files, mut named) = (Layer::new(), Vec::new());
        let mut budget = CopyBudget::default();
        for volume in on_disk {
            let mut name = PathBuf::new();
            if on_disk.len() > 1 {
                name = volume.to_string_lossy()[1..]
                    .replace('%', "%%")
                    .replace('/', "%")
                    .into();
                disk_files.insert(name.clone(), VOLUME_ROOT);
                named.push((volume.clone(), name.clone()));
            }
            let tree = files.tree(volume, &mut budget);
            for (path, entry) in
                tree.map_err(|why| format!("its volume {}: {why}", volume.display()))?
            {
                let inner = path.strip_prefix(volume).expect("it is below the volume");
                disk_files.insert(name.join(inner), entry);
            }
        }
        Ok(Prepared {
            container: Arc::new(Container {
                root: image.root.clone(),
                files: files.layer.clone(),
                sources: files.sources.clone(),
                volumes: named,
                user,
                group,
            }),
            data_dir: match on_disk {
                [only] => only.clone(),
                _ => DISK_DIR.into(),
            },
            first_volume: all_volumes[0].clone(),
            image,
            files,
            home,
            working_dir,
            disk_files,
            hashes,
        })
    }

    /// Whether the programs of both have their disks at the same paths.
    pub fn has_volumes_of(&self, other: &Prepared) -> bool {
        self.data_dir == other.data_dir && self.container.volumes == other.container.volumes
    }

    /// The variables that `env` does not set.
    pub fn default_env(&self, host_name: &str) -> BTreeMap<String, String> {
        let output_dir = Path::new(ASSERTIONS_PATH)
            .parent()
            .expect("it is in a directory");
        let own = [
            ("PATH", DEFAULT_PATH),
            ("HOME", &self.home),
            ("HOSTNAME", host_name),
        ];
        let of_image = self
            .image
            .config
            .env
            .iter()
            .flatten()
            .filter_map(|it| it.split_once('='));
        let output = [(
            "ANTITHESIS_OUTPUT_DIR",
            output_dir.to_str().expect("it is a literal"),
        )];
        let all = own.into_iter().chain(of_image).chain(output);
        all.map(|(name, value)| (name.to_owned(), value.to_owned()))
            .collect()
    }

    pub fn program(
        &self,
        command: &MachineCommand,
        mut env: BTreeMap<String, String>,
    ) -> Result<Program, String> {
        let config = &self.image.config;
        let fill = |word: &String| fill_data_of_image(word, &self.first_volume.to_string_lossy());
        let mut args: Vec<String> = match &command.entrypoint {
            Some(own) => own.iter().map(fill).collect(),
            None => config.entrypoint.clone().unwrap_or_default(),
        };
        // This is Docker's way to say that there is no entrypoint.
        if args == [""] {
            args.clear();
        }
        args.extend(command.args.iter().map(fill));
        if command.entrypoint.is_none() && command.args.is_empty() {
            args.extend(config.cmd.iter().flatten().cloned());
        }
        env.extend(
            command
                .env
                .iter()
                .map(|(name, value)| (name.clone(), fill(value))),
        );
        if self.files.is_dir(Path::new(LIBRARY_DIR)) {
            let path = env.entry("LD_LIBRARY_PATH".to_owned()).or_default();
            *path = format!("{path}:{LIBRARY_DIR}")
                .trim_start_matches(':')
                .to_owned();
        }
        let name = args
            .first()
            .ok_or("it has no entrypoint and no command; give it a `command`")?;
        let places = if name.contains('/') { "" } else { &env["PATH"] };
        let mut candidates = places
            .split(':')
            .map(|place| self.working_dir.join(place).join(name));
        let executable = candidates.find(|path| self.files.is_executable(path));
        Ok(Program {
            executable: executable.ok_or_else(|| format!("it has no executable `{name}`"))?,
            args,
            env: env.into_iter().collect(),
            working_dir: self.working_dir.clone(),
            container: Some(self.container.clone()),
        })
    }
}
