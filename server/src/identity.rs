//! The file `identity`, which ties a directory to one server of one cluster.
//!
//! It also keeps the first voters. The log has no entry for them, so a later change of
//! `Config::members` would otherwise change who votes.

use std::io::{self, ErrorKind};
use std::path::Path;

use afterimage_engine::fs::{FileExt, Fs, FsExt, SyncMode};

use crate::{Config, Error, NodeId};

const NAME: &str = "identity";
/// An open of the store removes what ends in `.tmp`.
const TMP_NAME: &str = "identity.tmp";
const FORMAT: &str = "afterimage-server 1";

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Identity {
    cluster: String,
    id: NodeId,
    /// Empty for a server that joined later.
    pub founders: Vec<NodeId>,
}

impl Identity {
    pub fn new(config: &Config) -> Self {
        let founders = config.members.keys().filter(|_| !config.joins);
        Identity {
            cluster: config.cluster.clone(),
            id: config.id,
            founders: founders.copied().collect(),
        }
    }

    /// The directory's identity, if it has one. Fails if it is another server's.
    pub fn read(fs: &dyn Fs, config: &Config) -> Result<Option<Self>, Error> {
        let path = config.dir.join(NAME);
        let bytes = match fs.read(&path) {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(Error::io(format!("read {}", path.display()))(error)),
        };
        let why = match Identity::parse(&bytes) {
            Some(found) if found.cluster == config.cluster && found.id == config.id => {
                return Ok(Some(found));
            }
            Some(found) => format!(
                "it belongs to node {} of cluster `{}`, not to node {} of cluster `{}`",
                found.id, found.cluster, config.id, config.cluster
            ),
            None => format!("its file `{NAME}` is damaged, or was written by a newer version"),
        };
        let dir = config.dir.clone();
        Err(Error::Identity { dir, why })
    }

    /// Writes the file. Its directory entry is not durable yet.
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

    fn text(&self) -> String {
        let Identity { cluster, id, .. } = self;
        let founders: String = self.founders.iter().map(|id| format!(" {id}")).collect();
        let text = format!("{FORMAT}\ncluster {cluster}\nnode {id}\nfounders{founders}\n");
        // A changed digit among the founders would change the quorum.
        format!("{text}crc32 {:08x}\n", crc32fast::hash(text.as_bytes()))
    }

    fn parse(bytes: &[u8]) -> Option<Self> {
        let mut lines = str::from_utf8(bytes).ok()?.lines().skip(1);
        let parse_id = |text: &str| text.parse().ok().map(NodeId);
        let cluster = lines.next()?.strip_prefix("cluster ")?.to_owned();
        let id = parse_id(lines.next()?.strip_prefix("node ")?)?;
        let founders = lines.next()?.split(' ').skip(1).map(parse_id);
        let identity = Identity {
            cluster,
            id,
            founders: founders.collect::<Option<_>>()?,
        };
        // This checks the format's version and the checksum too.
        (identity.text().as_bytes() == bytes).then_some(identity)
    }
}
