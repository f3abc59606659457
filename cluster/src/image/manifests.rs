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
const FULL_NAME: &str = "io.containerd.image.name";
/// It may be a whole name, or only a tag.
const REFERENCE_NAME: &str = "org.opencontainers.image.ref.name";
const DOCUMENT_TYPES: [&str; 4] = [
    "application/vnd.oci.image.index.v1+json",
    "application/vnd.oci.image.manifest.v1+json",
    "application/vnd.docker.distribution.manifest.list.v2+json",
    "application/vnd.docker.distribution.manifest.v2+json",
];
const CONFIG_TYPES: [&str; 2] = [
    "application/vnd.oci.image.config.v1+json",
    "application/vnd.docker.container.image.v1+json",
];
/// These are only the beginnings.
const LAYER_TYPES: [&str; 2] = [
    "application/vnd.oci.image.layer.",
    "application/vnd.docker.image.rootfs.",
];

/// An image that is not unpacked.
#[derive(Default)]
pub struct Listed {
    pub names: Vec<String>,
    pub platform: String,
    /// The entries of one index have the same text here, and are alternatives.
    pub index: Option<String>,
    pub fit: Fit,
    /// The file of its manifest, if that is not read: it is for another platform, or the layout lacks it.
    pub missing: Option<String>,
    pub digest: String,
    /// The text of its configuration. An image of another platform may lack that and its layers.
    pub config: Vec<u8>,
    /// Each layer's file, and the digest of its uncompressed contents.
    pub layers: Vec<(String, String)>,
}

/// How well an entry of an index suits us, the best first. The first two are in containerd's order.
#[derive(Default, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fit {
    Baseline,
    /// Only its configuration names the platform.
    #[default]
    Unstated,
    /// It needs a newer processor, such as one for `v3`.
    Variant(String),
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
    variant: Option<String>,
}

impl Platform {
    fn name(&self) -> String {
        let name = format!("{}/{}", self.os, self.architecture).to_lowercase();
        name.replace("x86_64", "amd64").replace("x86-64", "amd64")
    }

    fn fit(&self) -> Fit {
        match self.variant.as_deref() {
            None | Some("" | "v1") => Fit::Baseline,
            Some(variant) => Fit::Variant(variant.to_owned()),
        }
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Descriptor {
    media_type: Option<String>,
    digest: String,
    platform: Option<Platform>,
    #[serde(default)]
    annotations: BTreeMap<String, String>,
}

impl Descriptor {
    fn has_type(&self, beginnings: &[&str]) -> bool {
        let is_known = |own: &String| beginnings.iter().any(|known| own.starts_with(known));
        self.media_type.as_ref().is_none_or(is_known)
    }

    /// `stem` is the repository for a bare tag, unless the image has a name of its own.
    fn names(&self, stem: &str) -> Vec<String> {
        match [FULL_NAME, REFERENCE_NAME].map(|key| self.annotations.get(key)) {
            [Some(name), _] => vec![name.clone()],
            [None, Some(name)] => vec![name.clone(), format!("{stem}:{name}")],
            [None, None] => Vec::new(),
        }
    }
}

/// An index has `manifests`, and a manifest has the others.
#[derive(Deserialize)]
struct Document {
    manifests: Option<Vec<Descriptor>>,
    config: Option<Descriptor>,
    layers: Option<Vec<Descriptor>>,
}

impl Document {
    /// An artifact, such as a signature or a bill of materials, has none.
    fn image_config(&self) -> Option<&Descriptor> {
        let mut layers = self.layers.iter().flatten();
        let has_files = layers.all(|layer| layer.has_type(&LAYER_TYPES));
        (self.config.as_ref()).filter(|config| has_files && config.has_type(&CONFIG_TYPES))
    }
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
    let prefixes = ["index.docker.io/", "docker.io/", "localhost/", "library/"];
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
            ..Listed::default()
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

fn has(blobs: &Blobs, name: &str) -> bool {
    !(blobs.reader(name)).is_err_and(|error| error.kind() == ErrorKind::NotFound)
}

pub fn list(blobs: &Blobs) -> Result<Vec<Listed>, String> {
    match ["manifest.json", "index.json"].map(|name| has(blobs, name)) {
        // In an archive of a recent Docker, the first says what was saved, and the second has its digests.
        [true, true] => {
            let mut saved = list_saved(blobs)?;
            for twin in list_layout(blobs)? {
                for image in saved.iter_mut().filter(|it| it.digest == twin.digest) {
                    let digests = twin.names.iter().filter(|name| hex_of(name).is_some());
                    image.names.extend(digests.cloned());
                }
            }
            Ok(saved)
        }
        [true, false] => list_saved(blobs),
        [false, true] => list_layout(blobs),
        [false, false] => {
            let what = "it has no index.json and no manifest.json, so it is no OCI layout and no \
                        archive of `docker save`";
            Err(what.to_owned())
        }
    }
}

fn list_saved(blobs: &Blobs) -> Result<Vec<Listed>, String> {
    let saved: Vec<SavedImage> = parse("manifest.json", &read(blobs, "manifest.json")?)?;
    let listed = saved.into_iter().map(|image| {
        let config = read(blobs, &image.config)?;
        let names = image.repo_tags.unwrap_or_default();
        Listed::new(names, config, image.layers.unwrap_or_default())
    });
    listed.collect()
}

/// The images come in the order of their indexes.
fn list_layout(blobs: &Blobs) -> Result<Vec<Listed>, String> {
    let top: Document = parse("index.json", &read(blobs, "index.json")?)?;
    let mut pending = Vec::new();
    for descriptor in top.manifests.into_iter().flatten().rev() {
        let names = descriptor.names(&blobs.stem);
        // `index.json` may itself list the platforms of a name.
        let name = names.first().filter(|_| descriptor.platform.is_some());
        let index = name.unwrap_or(&descriptor.digest).clone();
        pending.push((descriptor, names, index));
    }
    let mut all = Vec::new();
    for _ in 0..=DESCRIPTORS_MAX {
        let Some((descriptor, mut names, index)) = pending.pop() else {
            return Ok(all);
        };
        let platform = descriptor.platform.as_ref();
        // BuildKit lists its attestations under that system.
        if !descriptor.has_type(&DOCUMENT_TYPES) || platform.is_some_and(|it| it.os == "unknown") {
            continue;
        }
        names.push(descriptor.digest.clone());
        let file = file_of(&descriptor)?;
        let platform_name = platform.map_or(PLATFORM.to_owned(), Platform::name);
        let mut image = if platform_name != PLATFORM || !has(blobs, &file) {
            Listed {
                names,
                platform: platform_name,
                missing: Some(file),
                ..Listed::default()
            }
        } else {
            let document: Document = parse(&file, &read(blobs, &file)?)?;
            let Some(config) = document.image_config() else {
                let inner = document.manifests.into_iter().flatten().rev();
                pending.extend(inner.map(|inner| (inner, names.clone(), index.clone())));
                continue;
            };
            let files = document.layers.iter().flatten().map(file_of);
            let files = files.collect::<Result<_, _>>()?;
            Listed::new(names, read(blobs, &file_of(config)?)?, files)?
        };
        image.fit = platform.map(Platform::fit).unwrap_or_default();
        image.index = Some(index);
        all.push(image);
    }
    Err(format!("it lists more than {DESCRIPTORS_MAX} manifests"))
}
