//! Decides whether a volume of a service is its disk, a mounted file, or left out.

use std::path::{Path, PathBuf};

use path_clean::clean;
use pathdiff::diff_paths;
use serde_json::{Value, json};

use super::project::{Mapping, entries, flag_of, text_of};

/// What a service mounts from there belongs to the host's system, such as Docker's socket.
const HOST_SYSTEM_DIRS: [&str; 6] = ["/dev", "/etc", "/proc", "/run", "/sys", "/var/run"];

/// No volume can replace these directories, because the machine has its own files there.
const FIXED_DIRS: [&str; 5] = ["/", "/etc", "/run", "/tmp", "/var/run"];
/// No volume can be at or below these directories.
const FIXED_TREES: [&str; 3] = ["/dev", "/proc", "/sys"];
const USED_KEYS: [&str; 4] = ["type", "source", "target", "read_only"];

pub enum VolumeUse {
    /// It starts with what the image has there.
    Data,
    /// The same, although the host has files there.
    DataWithoutFiles,
    Mount(PathBuf),
    LeftOut(&'static str),
}

impl VolumeUse {
    pub fn is_data(&self) -> bool {
        matches!(self, Self::Data | Self::DataWithoutFiles)
    }
}

/// Whether the service has a volume in which it can store data.
pub fn keeps_data(service: &Mapping) -> bool {
    let mut volumes = service.get("volumes").into_iter().flat_map(entries);
    volumes.any(|(target, volume)| volume["read_only"] != true && use_of(target, volume).is_data())
}

/// The target, and a mapping with `type`, `source`, `read_only` and any keys of the long form. The source
/// of a bind is absolute.
pub fn normalize(volume: &Value, dir: &Path) -> Result<(String, Value), String> {
    let (kind, source, target, is_read_only) = match volume.as_str() {
        Some(short) => {
            let (source, target, options) = match Vec::from_iter(short.splitn(3, ':'))[..] {
                [source, target, options] => (source, target, options),
                [source, target] => (source, target, ""),
                _ => ("", short, ""),
            };
            let kind = if source.starts_with(['.', '/', '~']) {
                "bind"
            } else {
                "volume"
            };
            let is_read_only = options.split(',').any(|it| it == "ro");
            (kind, source.to_owned(), target.to_owned(), is_read_only)
        }
        None => (
            volume["type"].as_str().unwrap_or("volume"),
            text_of(&volume["source"]).unwrap_or_default(),
            text_of(&volume["target"])
                .ok_or_else(|| format!("the volume {volume} has no target"))?,
            flag_of(&volume["read_only"]) == Some(true),
        ),
    };
    let source = match (source.strip_prefix("~/"), std::env::home_dir()) {
        _ if kind != "bind" => source.into(),
        (Some(rest), Some(home)) => home.join(rest),
        _ => clean(dir.join(source)),
    };
    let target = clean(Path::new("/").join(target))
        .to_string_lossy()
        .into_owned();
    let mut normal =
        json!({"type": kind, "source": source.to_string_lossy(), "read_only": is_read_only});
    for (key, value) in entries(volume).filter(|(key, _)| !USED_KEYS.contains(&key.as_str())) {
        normal[key] = value.clone();
    }
    Ok((target, normal))
}

/// The keys of the volume that the cluster file leaves out.
pub fn unused_keys(volume: &Value) -> impl Iterator<Item = &str> {
    let unused = entries(volume)
        .map(|(key, _)| key.as_str())
        .filter(|key| !USED_KEYS.contains(key));
    unused.chain((volume["read_only"] == true).then_some("read_only"))
}

/// Only the end of a name counts, because `/usr/share/metadata-schemas` is no data directory.
fn looks_like_data(target: &Path) -> bool {
    let is_below = |dir: &str| target.starts_with(dir);
    let is_named = target
        .iter()
        .any(|it| it.as_encoded_bytes().ends_with(b"data"));
    (is_named || is_below("/var/lib")) && !is_below("/etc") && !is_below("/opt/antithesis")
}

/// The path as seen from `dir`, unless they share only the root. Both are absolute. Like Compose, this
/// follows no links.
pub fn relative(path: &Path, dir: &Path) -> String {
    let path = clean(path);
    let dir = clean(dir);
    let shares_top_dir = (path.iter().nth(1)).is_some_and(|top| dir.iter().nth(1) == Some(top));
    let inner = diff_paths(&path, &dir).filter(|_| shares_top_dir);
    // An empty path becomes `.`.
    inner.map_or(path, clean).to_string_lossy().into_owned()
}

/// A bound directory may have configuration, or the data of an earlier run. Only its target tells.
pub fn use_of(target: &str, volume: &Value) -> VolumeUse {
    let source = Path::new(volume["source"].as_str().unwrap_or_default());
    let is_writable = volume["read_only"] != true;
    let has_files = source.read_dir().is_ok_and(|mut dir| dir.next().is_some());
    let is_fixed = FIXED_DIRS.contains(&target)
        || FIXED_TREES
            .iter()
            .any(|dir| Path::new(target).starts_with(dir));
    match volume["type"].as_str() {
        Some("volume" | "bind") if is_fixed => VolumeUse::LeftOut("it can't be a disk"),
        Some("volume") => VolumeUse::Data,
        Some("bind") if HOST_SYSTEM_DIRS.iter().any(|dir| source.starts_with(dir)) => {
            VolumeUse::LeftOut("it belongs to the host's system")
        }
        Some("bind") if is_writable && has_files && looks_like_data(Path::new(target)) => {
            VolumeUse::DataWithoutFiles
        }
        Some("bind")
            if is_writable
                && !has_files
                && (source.is_dir()
                    || !source.exists() && Path::new(target).extension().is_none()) =>
        {
            VolumeUse::Data
        }
        Some("bind") => VolumeUse::Mount(source.to_owned()),
        _ => VolumeUse::LeftOut("its type is not simulated"),
    }
}

#[test]
fn a_path_is_relative_unless_it_shares_only_the_root() {
    for (path, dir, expected) in [
        ("/a/b/c", "/a/b", "c"),
        ("/a/b/", "/a/b", "."),
        ("/a/x/../c", "/a/./b", "../c"),
        ("/a", "/a/b/c", "../.."),
        ("/x/c", "/a/b", "/x/c"),
        ("/../x", "/", "/x"),
    ] {
        assert_eq!(relative(Path::new(path), Path::new(dir)), expected);
    }
}
