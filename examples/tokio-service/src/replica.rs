//! One node's copy of the settings, with a file for each key.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::{fmt, io};

use tokio::fs::{self, File};
use tokio::io::AsyncWriteExt;

/// No key has this name.
const TEMPORARY: &str = "next.tmp";

/// A version and a value. Of two writes with one version, the greater value counts as the later.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Versioned(pub u64, pub String);

pub struct Replica {
    dir: PathBuf,
    entries: BTreeMap<String, Versioned>,
}

impl Replica {
    pub async fn open(dir: &Path) -> io::Result<Self> {
        // A killed process may have left a rename that is visible, but not durable.
        sync_dir(dir).await?;
        let mut entries = BTreeMap::new();
        let mut files = fs::read_dir(dir).await?;
        while let Some(file) = files.next_entry().await? {
            let key = file.file_name().to_string_lossy().into_owned();
            if key != TEMPORARY {
                entries.insert(key, fs::read_to_string(file.path()).await?.parse()?);
            }
        }
        let dir = dir.to_owned();
        Ok(Replica { dir, entries })
    }

    pub fn load(&self, key: &str) -> Versioned {
        self.entries.get(key).cloned().unwrap_or_default()
    }

    pub async fn store(&mut self, key: &str, entry: Versioned) -> io::Result<()> {
        if entry > self.load(key) {
            let temporary = self.dir.join(TEMPORARY);
            let mut file = File::create(&temporary).await?;
            file.write_all(entry.to_string().as_bytes()).await?;
            file.flush().await?;
            file.sync_all().await?;
            fs::rename(&temporary, self.dir.join(key)).await?;
            self.entries.insert(key.to_owned(), entry);
        }
        Ok(())
    }
}

async fn sync_dir(dir: &Path) -> io::Result<()> {
    File::open(dir).await?.sync_all().await
}

impl fmt::Display for Versioned {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.0, self.1)
    }
}

impl FromStr for Versioned {
    type Err = io::Error;

    fn from_str(text: &str) -> io::Result<Self> {
        let (version, value) = text.split_once(' ').ok_or(io::ErrorKind::InvalidData)?;
        let version = version.parse().map_err(io::Error::other)?;
        Ok(Versioned(version, value.to_owned()))
    }
}
