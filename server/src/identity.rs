//! The file `identity`, which ties a directory to one server of one cluster.
//!
//! It also keeps the first voters. The log has no entry for them, so a later change of
//! `Config::members` would otherwise change who votes. Version 2 adds the cluster's ID, which a
//! server needs before it can apply its log. A directory keeps version 1 until that ID is drawn.

use std::io::{self, ErrorKind};
use std::path::Path;

use afterimage_engine::fs::{FileExt, Fs, FsExt, SyncMode};

use crate::cluster::Origin;
use crate::{Config, Error, NodeId};

const NAME: &str = "identity";
/// An open of the store removes what ends in `.tmp`.
const TMP_NAME: &str = "identity.tmp";
const PROGRAM: &str = "afterimage-server ";
/// The newest version. It also covers the server's commands and snapshots.
pub const FORMAT: u8 = 2;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Identity {
    cluster: String,
    id: NodeId,
    pub origin: Origin,
}

impl Identity {
    pub fn new(config: &Config) -> Self {
        let founders = config.members.keys().filter(|_| !config.joins);
        Identity {
            cluster: config.cluster.clone(),
            id: config.id,
            origin: Origin {
                founders: founders.map(|id| id.0).collect(),
                cluster_id: None,
                format: FORMAT,
            },
        }
    }

    pub fn founders(&self) -> Vec<NodeId> {
        self.origin.founders.iter().copied().map(NodeId).collect()
    }

    /// The directory's identity, if it has one. Fails if it is another server's.
    pub fn read(fs: &dyn Fs, config: &Config) -> Result<Option<Self>, Error> {
        let path = config.dir.join(NAME);
        let bytes = match fs.read(&path) {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(Error::io(format!("read {}", path.display()))(error)),
        };
        let text = String::from_utf8_lossy(&bytes);
        let why = match (Identity::parse(&text), parse_format(&text)) {
            (Some(found), _) if found.cluster == config.cluster && found.id == config.id => {
                return Ok(Some(found));
            }
            (Some(found), _) => format!(
                "it belongs to node {} of cluster `{}`, not to node {} of cluster `{}`",
                found.id, found.cluster, config.id, config.cluster
            ),
            (None, Some(format)) if format > FORMAT => format!(
                "its file `{NAME}` has the newer version {format}, but this server reads 1 to \
                 {FORMAT}"
            ),
            (None, _) => format!("its file `{NAME}` is damaged"),
        };
        let dir = config.dir.clone();
        Err(Error::Identity { dir, why })
    }

    /// Writes or replaces the file. Its directory entry is not durable yet.
    pub fn create(&self, fs: &dyn Fs, dir: &Path) -> io::Result<()> {
        let tmp = dir.join(TMP_NAME);
        match fs.unlink(&tmp) {
            Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        let file = fs.create_new(&tmp)?;
        file.write_all_at(self.text().as_bytes(), 0)?;
        // Sync before rename: the rename may become durable first and leave an empty file.
        file.sync(SyncMode::All)?;
        fs.rename(&tmp, &dir.join(NAME))
    }

    pub fn remove(fs: &dyn Fs, dir: &Path) -> io::Result<()> {
        fs.unlink(&dir.join(NAME))?;
        fs.sync_dir(dir)
    }

    fn text(&self) -> String {
        let (cluster, id, format) = (&self.cluster, self.id, self.origin.format);
        let founders = self.origin.founders.iter().map(|id| format!(" {id}"));
        let founders: String = founders.collect();
        let mut text =
            format!("{PROGRAM}{format}\ncluster {cluster}\nnode {id}\nfounders{founders}\n");
        if let Some(cluster_id) = self.origin.cluster_id {
            text += &format!("cluster-id {cluster_id:016x}\n");
        }
        // A changed digit among the founders would change the quorum.
        format!("{text}crc32 {:08x}\n", crc32fast::hash(text.as_bytes()))
    }

    fn parse(text: &str) -> Option<Self> {
        let format = parse_format(text).filter(|format| (1..=FORMAT).contains(format))?;
        let mut lines = text.lines().skip(1);
        let cluster = lines.next()?.strip_prefix("cluster ")?.to_owned();
        let id = NodeId(lines.next()?.strip_prefix("node ")?.parse().ok()?);
        let founders = lines.next()?.split(' ').skip(1).map(|id| id.parse().ok());
        let cluster_id = lines.next()?.strip_prefix("cluster-id ");
        let origin = Origin {
            founders: founders.collect::<Option<_>>()?,
            cluster_id: cluster_id.and_then(|hex| u64::from_str_radix(hex, 16).ok()),
            format,
        };
        let identity = Identity {
            cluster,
            id,
            origin,
        };
        // This checks the checksum too.
        (identity.text() == text).then_some(identity)
    }
}

fn parse_format(text: &str) -> Option<u8> {
    text.lines().next()?.strip_prefix(PROGRAM)?.parse().ok()
}
