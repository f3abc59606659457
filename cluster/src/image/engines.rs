//! Exports an image by its name, from docker or podman, or with skopeo if the name has a transport.
//!
//! Only a name that begins with `docker://` reaches a registry. A plain name may be that of an image which
//! the user builds, and a registry may have a stranger's image under it. `image inspect` and `save` never pull.

use std::io::ErrorKind;
use std::process::{Command, Stdio};

use sha2::{Digest, Sha256};

use super::blobs::Blobs;
use super::cache::Cache;
use super::manifests::{self, digest_of, hex_of};
use super::{Image, only_image};
use crate::model::{REGISTRY, excerpt};

const ENGINES: [&str; 2] = ["docker", "podman"];
const SKOPEO: &str = "skopeo";
const PLATFORM_OPTIONS: [&str; 2] = ["--override-os=linux", "--override-arch=amd64"];
/// A name that begins with one of these is for skopeo alone.
const TRANSPORTS: [&str; 3] = [REGISTRY, "docker-daemon:", "containers-storage:"];
const MESSAGE_CHARS_MAX: usize = 200;

/// Returns the standard output, or `None` if the program is not installed.
fn run(program: &str, args: &[&str]) -> Result<Option<Vec<u8>>, String> {
    let output = match Command::new(program)
        .args(args)
        .stdin(Stdio::null())
        .output()
    {
        // A directory of the `PATH` that the user may not enter gives the second error.
        Err(error)
            if matches!(
                error.kind(),
                ErrorKind::NotFound | ErrorKind::PermissionDenied
            ) =>
        {
            return Ok(None);
        }
        output => output.map_err(|error| format!("cannot run {program}: {error}"))?,
    };
    if output.status.success() {
        return Ok(Some(output.stdout));
    }
    let message = String::from_utf8_lossy(&output.stderr);
    let last = message.trim().lines().last().unwrap_or_default();
    Err(format!(
        "{program} says: {}",
        excerpt(last, MESSAGE_CHARS_MAX)
    ))
}

pub fn export(name: &str, cache: &Cache) -> Result<Image, String> {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "._-/:@".contains(c);
    if !name.starts_with(|c: char| c.is_ascii_alphanumeric()) || !name.chars().all(is_allowed) {
        return Err("it is no path that exists, and no valid name".to_owned());
    }
    if TRANSPORTS.iter().any(|it| name.starts_with(it)) {
        return copy_with_skopeo(&without_tag_before_digest(name), cache);
    }
    let mut failures = Vec::new();
    for engine in ENGINES {
        match run(engine, &["image", "inspect", "--format", "{{.Id}}", name]) {
            Ok(Some(id)) => {
                let id = String::from_utf8_lossy(&id);
                let id = format!("sha256:{}", id.trim().trim_start_matches("sha256:"));
                let save = |archive: &str| run(engine, &["save", "--output", archive, name]);
                return save_once(name, &id, cache, save);
            }
            Ok(None) => {}
            Err(why) => failures.push(why),
        }
    }
    if failures.is_empty() {
        failures.push("neither docker nor podman is installed".to_owned());
    }
    // A registry knows an image by the digest of its manifest, and not by that of its configuration.
    let download = match hex_of(name) {
        Some(_) => String::new(),
        None => format!(
            ". If it is a registry's image, `image = \"{REGISTRY}{name}\"` lets skopeo download it"
        ),
    };
    Err(format!(
        "{}. No registry was asked. Build or pull the image first, or name an archive of \
         `docker save` or an OCI layout in `images`{download}",
        failures.join("; ")
    ))
}

/// Docker ignores the tag of `NAME:TAG@DIGEST`, and skopeo refuses such a name.
fn without_tag_before_digest(source: &str) -> String {
    let Some((name, digest)) = source.split_once('@') else {
        return source.to_owned();
    };
    // The other colons end the transport, or come before a registry's port.
    let tagged =
        (name.rsplit_once(':')).filter(|(rest, tag)| rest.contains(':') && !tag.contains('/'));
    format!("{}@{digest}", tagged.map_or(name, |(rest, _)| rest))
}

fn copy_with_skopeo(source: &str, cache: &Cache) -> Result<Image, String> {
    if source.starts_with(REGISTRY) {
        (cache.note)(&format!("asking the registry for the image {source}"));
    }
    let skopeo = |args: &[&str]| run(SKOPEO, &[&PLATFORM_OPTIONS, args].concat());
    let config = skopeo(&["inspect", "--raw", "--config", source])?;
    let config = config.ok_or("such a name needs skopeo, which is not installed")?;
    let id = digest_of(Sha256::new_with_prefix(config));
    let save = |archive: &str| skopeo(&["copy", source, &format!("docker-archive:{archive}")]);
    save_once(source, &id, cache, save)
}

/// `id` is the program's own digest of the image. `save` writes the image to an archive at a path.
fn save_once(
    name: &str,
    id: &str,
    cache: &Cache,
    save: impl FnOnce(&str) -> Result<Option<Vec<u8>>, String>,
) -> Result<Image, String> {
    hex_of(id).ok_or("the container engine has not printed its ID")?;
    if let Some(image) = cache.get(id)? {
        return Ok(image);
    }
    (cache.note)(&format!("exporting the image {name}"));
    let scratch = tempfile::tempdir_in(&cache.dir).map_err(|error| cache.unwritable(&error))?;
    let archive = scratch.path().join("image.tar");
    save(&archive.to_string_lossy())?;
    let blobs = Blobs::open(&archive, cache)?;
    let image = cache.unpack(name, &blobs, &only_image(manifests::list(&blobs)?)?)?;
    cache.add_alias(id, &image)?;
    Ok(image)
}

#[test]
fn skopeo_gets_a_tag_or_a_digest_but_never_both() {
    for (name, expected) in [
        ("docker://db:1@sha256:0", "docker://db@sha256:0"),
        (
            "docker://hub:50/db:1@sha256:0",
            "docker://hub:50/db@sha256:0",
        ),
        ("docker://hub:50/db@sha256:0", "docker://hub:50/db@sha256:0"),
        ("docker-daemon:db@sha256:0", "docker-daemon:db@sha256:0"),
        ("docker://db:1", "docker://db:1"),
    ] {
        assert_eq!(without_tag_before_digest(name), expected);
    }
}
