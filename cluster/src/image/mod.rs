//! Finds the container images that a cluster file names, and unpacks each once.
//!
//! An image is identified by its *digest*, the SHA-256 of its configuration, which Docker calls its ID.
//! The configuration has the hash of each layer, so the digest covers all files.

#![allow(clippy::disallowed_methods)] // The user's images are real files.

mod blobs;
mod cache;
mod engines;
mod layers;
mod manifests;
mod paths;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use self::blobs::Blobs;
use self::cache::Cache;
pub use self::manifests::RunConfig;
use self::manifests::{Listed, PLATFORM};
pub use self::paths::resolve;
use crate::model::{ImageOptions, excerpt, image_key};

/// The limit for the layers of an image, packed or unpacked.
const BYTES_MAX: u64 = 8 << 30;
const ARCHIVE_ENDINGS: [&str; 4] = [".tar", ".tgz", ".gz", ".zst"];
const NAMES_CHARS_MAX: usize = 300;

#[derive(Debug)]
pub struct Image {
    pub digest: String,
    /// The directory with its files.
    pub root: PathBuf,
    pub config: RunConfig,
}

pub struct ImageFinder<'a> {
    /// The directory of the cluster file.
    dir: &'a Path,
    /// The layouts and archives in which names are looked up.
    collections: &'a [String],
    options: &'a ImageOptions,
    pub found: BTreeMap<String, Arc<Image>>,
}

impl<'a> ImageFinder<'a> {
    pub fn new(dir: &'a Path, collections: &'a [String], options: &'a ImageOptions) -> Self {
        ImageFinder {
            dir,
            collections,
            options,
            found: BTreeMap::new(),
        }
    }

    pub fn find(&mut self, name: &str) -> Result<Arc<Image>, String> {
        if let Some(image) = self.found.get(name) {
            return Ok(image.clone());
        }
        let image = self.load(name);
        let image = Arc::new(image.map_err(|why| format!("the image {name}: {why}"))?);
        self.found.insert(name.to_owned(), image.clone());
        Ok(image)
    }

    fn load(&self, name: &str) -> Result<Image, String> {
        let cache = Cache::open(self.options.note)?;
        let pinned = self.options.pinned.get(&image_key(name));
        // If that image is nowhere, the caller reports that another one has taken its place.
        if let Some(Ok(image)) = pinned.map(|digest| self.by_digest(digest, &cache)) {
            (self.options.note)(&format!(
                "the image {name} is {}, as in the seed file; --cluster FILE takes the present one",
                image.digest
            ));
            return Ok(image);
        }
        let path = self.dir.join(name);
        let is_path =
            name.starts_with(['.', '/']) || ARCHIVE_ENDINGS.iter().any(|it| name.ends_with(it));
        if is_path || blobs::is_collection(&path) {
            let blobs = Blobs::open(&path, &cache)?;
            return cache.unpack(name, &blobs, &only_image(manifests::list(&blobs)?)?);
        }
        if manifests::hex_of(name).is_some() {
            return self.by_digest(name, &cache);
        }
        self.by_name(name, &cache)
    }

    fn by_digest(&self, digest: &str, cache: &Cache) -> Result<Image, String> {
        manifests::hex_of(digest).ok_or("it has no digest")?;
        match cache.get(digest)? {
            Some(image) => Ok(image),
            None => self.by_name(digest, cache),
        }
    }

    fn by_name(&self, name: &str, cache: &Cache) -> Result<Image, String> {
        let mut others = Vec::new();
        for collection in self.collections {
            let in_collection = |why| format!("{collection}: {why}");
            let blobs = Blobs::open(&self.dir.join(collection), cache).map_err(in_collection)?;
            let all = manifests::list(&blobs).map_err(in_collection)?;
            let (named, rest): (Vec<_>, _) = all.into_iter().partition(|it| it.is_named(name));
            if !named.is_empty() {
                let unpacked = only_image(named).and_then(|it| cache.unpack(name, &blobs, &it));
                return unpacked.map_err(in_collection);
            }
            others.extend(rest);
        }
        engines::export(name, cache).map_err(|why| match self.collections {
            [] => why,
            _ => format!("`images` has only {}, and {why}", names_of(&others)),
        })
    }
}

fn names_of(images: &[Listed]) -> String {
    let names = images
        .iter()
        .map(|it| it.names.first().unwrap_or(&it.digest));
    excerpt(&Vec::from_iter(names.cloned()).join(", "), NAMES_CHARS_MAX)
}

/// The one image that can run here. It may be listed under several names. Of the entries of an index that
/// fit equally well, the first counts, as the OCI specification says.
fn only_image(all: Vec<Listed>) -> Result<Listed, String> {
    let (mut native, foreign): (Vec<_>, Vec<_>) =
        all.into_iter().partition(|it| it.platform == PLATFORM);
    native.sort_by_key(|image| (image.missing.is_some(), image.fit.clone()));
    let mut indexes = BTreeSet::new();
    native.retain(|image| {
        image
            .index
            .clone()
            .is_none_or(|index| indexes.insert(index))
    });
    match (&native[..], foreign.first()) {
        ([], None) => Err("it has no image".to_owned()),
        ([], Some(other)) => Err(format!(
            "it is for {}, and only {PLATFORM} can be simulated",
            other.platform
        )),
        ([first, rest @ ..], _) if rest.iter().all(|it| it.digest == first.digest) => {
            match &first.missing {
                Some(file) => Err(format!("it lacks {file}, its manifest for {PLATFORM}")),
                None => Ok(native.swap_remove(0)),
            }
        }
        _ => Err(format!(
            "it has several images ({}); list it in `images`, and give one of those names",
            names_of(&native)
        )),
    }
}
