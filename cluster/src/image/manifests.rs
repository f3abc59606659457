//! Lists the images of an OCI layout or of an archive of `docker save`.

use std::collections::BTreeMap;
use std::io::{ErrorKind, Read};

use base16ct::HexDisplay;
use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use sha2::{Digest, Sha256};

use super::blobs::Blobs;

pub const PLATFORM: &str = "linux/amd64";
const JSON_BYTES_MAX: u64 = 8 << 20;
/// The limit for the entries of all indexes together, which may refer to each other.
const DESCRIPTORS_MAX: usize = 1000;
const NAME_ANNOTATIONS: [&str; 2] = [
    "io.containerd.image.name",
    "org.opencontainers.image.ref.name",
];

/// An image that is not unpacked.
#[derive(Default)]
pub struct Listed {
    pub names: Vec<String>,
    pub platform: String,
    pub digest: String,
    /// The text of its configuration. An image of another platform may lack that and its layers.
    pub config: Vec<u8>,
    /// Each layer's file, and the digest of its uncompressed contents.
    pub layers: Vec<(String, String)>,
}

#[derive(Deserialize)]
pub struct Configuration {
    #[serde(flatten)]
    platform: Platform,
    pub config: Option<RunConfig>,
    rootfs: RootFs,
}

#[derive(Deserialize)]
struct RootFs {
    diff_ids: Option<Vec<String>>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct RunConfig {
    pub user: Option<String>,
    pub env: Option<Vec<String>>,
    pub entrypoint: Option<Vec<String>>,
    pub cmd: Option<Vec<String>>,
    pub volumes: Option<BTreeMap<String, IgnoredAny>>,
    pub working_dir: Option<String>,
}

#[derive(Deserialize)]
struct Platform {
    os: String,
    architecture: String,
}

impl Platform {
    fn name(&self) -> String {
        format!("{}/{}", self.os, self.architecture)
    }
}

#[derive(Deserialize)]
struct Descriptor {
    digest: String,
    platform: Option<Platform>,
    #[serde(default)]
    annotations: BTreeMap<String, String>,
}

/// An index has `manifests`, and a manifest has the others.
#[derive(Deserialize)]
struct Document {
    manifests: Option<Vec<Descriptor>>,
    config: Option<Descriptor>,
    layers: Option<Vec<Descriptor>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct SavedImage {
    config: String,
    repo_tags: Option<Vec<String>>,
    layers: Option<Vec<String>>,
}

pub fn digest_of(hash: Sha256) -> String {
    format!("sha256:{:x}", HexDisplay(&hash.finalize()))
}

/// The digits of a valid digest. They are safe as the name of a file.
pub fn hex_of(digest: &str) -> Option<&str> {
    let is_digit = |byte: u8| matches!(byte, b'0'..=b'9' | b'a'..=b'f');
    (digest.strip_prefix("sha256:")).filter(|hex| hex.len() == 64 && hex.bytes().all(is_digit))
}

/// A name without the parts that Docker and Podman assume.
fn short_name(name: &str) -> &str {
    let prefixes = ["docker.io/", "localhost/", "library/"];
    let name = (prefixes.iter()).fold(name, |name, it| name.strip_prefix(it).unwrap_or(name));
    name.strip_suffix(":latest").unwrap_or(name)
}

impl Listed {
    pub fn is_named(&self, name: &str) -> bool {
        // In `NAME@DIGEST`, the digest is that of a manifest, and the name does not count.
        let wanted = name.rsplit('@').next().map(short_name);
        self.digest == name || self.names.iter().any(|it| Some(short_name(it)) == wanted)
    }

    fn new(names: Vec<String>, config: Vec<u8>, files: Vec<String>) -> Result<Listed, String> {
        let parsed: Configuration = parse("its configuration", &config)?;
        let hashes = parsed.rootfs.diff_ids.unwrap_or_default();
        if hashes.len() != files.len() {
            return Err("its manifest and its configuration differ in their layers".to_owned());
        }
        Ok(Listed {
            names,
            platform: parsed.platform.name(),
            digest: digest_of(Sha256::new_with_prefix(&config)),
            config,
            layers: files.into_iter().zip(hashes).collect(),
        })
    }
}

pub fn parse<T: DeserializeOwned>(what: &str, json: &[u8]) -> Result<T, String> {
    serde_json::from_slice(json).map_err(|error| format!("{what} is damaged: {error}"))
}

/// A file that is named by a digest must have that digest.
fn read(blobs: &Blobs, name: &str) -> Result<Vec<u8>, String> {
    let mut bytes = Vec::new();
    let unreadable = |error| format!("cannot read {name}: {error}");
    let mut reader = blobs.reader(name).map_err(unreadable)?;
    if reader.limit() > JSON_BYTES_MAX {
        return Err(format!("{name} has more than 8 MiB"));
    }
    reader.read_to_end(&mut bytes).map_err(unreadable)?;
    let last = name.rsplit('/').next().unwrap_or(name);
    let claimed = format!("sha256:{}", last.trim_end_matches(".json"));
    if hex_of(&claimed).is_some() && claimed != digest_of(Sha256::new_with_prefix(&bytes)) {
        return Err(format!("{name} is damaged: it does not have its digest"));
    }
    Ok(bytes)
}

fn file_of(descriptor: &Descriptor) -> Result<String, String> {
    let digest = &descriptor.digest;
    let hex = hex_of(digest).ok_or_else(|| format!("{digest:?} is no digest of SHA-256"))?;
    Ok(format!("blobs/sha256/{hex}"))
}

pub fn list(blobs: &Blobs) -> Result<Vec<Listed>, String> {
    let has = |name| !(blobs.reader(name)).is_err_and(|it| it.kind() == ErrorKind::NotFound);
    // An archive of a recent Docker has both, and its index may name platforms that it lacks.
    if has("manifest.json") {
        let saved: Vec<SavedImage> = parse("manifest.json", &read(blobs, "manifest.json")?)?;
        let listed = saved.into_iter().map(|image| {
            let (names, config) = (
                image.repo_tags.unwrap_or_default(),
                read(blobs, &image.config)?,
            );
            Listed::new(names, config, image.layers.unwrap_or_default())
        });
        listed.collect()
    } else if has("index.json") {
        list_layout(blobs)
    } else {
        let what = "it has no index.json and no manifest.json, so it is no OCI layout and no \
                    archive of `docker save`";
        Err(what.to_owned())
    }
}

fn list_layout(blobs: &Blobs) -> Result<Vec<Listed>, String> {
    let mut all = Vec::new();
    let mut pending = vec![("index.json".to_owned(), Vec::new())];
    let mut count = 0;
    while let Some((file, names)) = pending.pop() {
        let document: Document = parse(&file, &read(blobs, &file)?)?;
        if let Some(config) = &document.config {
            let files = document.layers.iter().flatten().map(file_of);
            let (config, files) = (
                read(blobs, &file_of(config)?)?,
                files.collect::<Result<_, _>>()?,
            );
            all.push(Listed::new(names.clone(), config, files)?);
        }
        for descriptor in document.manifests.iter().flatten() {
            count += 1;
            if count > DESCRIPTORS_MAX {
                return Err(format!("it lists more than {DESCRIPTORS_MAX} manifests"));
            }
            let own = NAME_ANNOTATIONS
                .iter()
                .filter_map(|key| descriptor.annotations.get(*key));
            let own = own.flat_map(|name| [name.clone(), format!("{}:{name}", blobs.stem)]);
            let names = names.iter().cloned().chain(own);
            let names = names.chain([descriptor.digest.clone()]).collect();
            match descriptor.platform.as_ref().map(Platform::name) {
                Some(platform) if platform != PLATFORM => all.push(Listed {
                    names,
                    platform,
                    ..Listed::default()
                }),
                _ => pending.push((file_of(descriptor)?, names)),
            }
        }
    }
    Ok(all)
}
