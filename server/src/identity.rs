//! The file `identity`, which ties a directory to one server of one cluster.
//!
//! It also keeps the first voters. The log has no entry for them, so a later change of
//! `Config::members` would otherwise change who votes. Version 2 adds the cluster's ID, which a
//! server needs before it can apply its log. A directory keeps version 1 until that ID is drawn.
//! Version 3 adds the tickets of `founding/mod.rs`, and only a file that has any is of that version.
//!
//! No peer can say whose directory this is, so the file has a copy beside it.
//!
//! The empty file `identity.opened` says that the directory has had a store. Without it, a founder
//! that has lost the store's files would look like one that has never started.

use std::ffi::OsString;
use std::io::{self, ErrorKind};
use std::path::Path;

use afterimage_engine::fs::{FileExt, Fs, FsExt, SyncMode};

use crate::cluster::Origin;
use crate::{Config, Error, NodeId, rt};

const NAME: &str = "identity";
const COPY_NAME: &str = "identity.copy";
const OPENED_NAME: &str = "identity.opened";
/// An open of the store removes what ends in `.tmp`.
pub const TMP_NAME: &str = "identity.tmp";
const PROGRAM: &str = "afterimage-server ";
/// The newest version of the server's commands and snapshots, and that of a file without tickets.
pub const FORMAT: u8 = 2;
const WITH_TICKETS: u8 = 3;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Identity {
    pub cluster: String,
    pub id: NodeId,
    pub origin: Origin,
    /// Until the directory belongs to a cluster.
    pub ticket: Option<u64>,
}

impl Identity {
    /// That of an empty directory.
    pub fn blank(config: &Config) -> Self {
        Identity {
            cluster: config.cluster.clone(),
            id: config.id,
            origin: Origin {
                format: FORMAT,
                ..Origin::default()
            },
            ticket: Some(rt::random()),
        }
    }

    pub fn founders(&self) -> Vec<NodeId> {
        self.origin.founders.iter().copied().map(NodeId).collect()
    }

    /// Whichever server's it is.
    pub fn find(fs: &dyn Fs, dir: &Path) -> Result<Self, Error> {
        let read = |name| {
            let path = dir.join(name);
            let bytes = fs
                .read(&path)
                .map_err(Error::io(format!("read {}", path.display())))?;
            Identity::parse(&String::from_utf8_lossy(&bytes)).ok_or_else(|| Error::Identity {
                dir: dir.to_owned(),
                why: format!("its file `{name}` is damaged, or of a newer version"),
            })
        };
        read(NAME).or_else(|first| read(COPY_NAME).or(Err(first)))
    }

    /// The directory's identity, if it has one. Fails if it is another server's.
    pub fn read(fs: &dyn Fs, config: &Config) -> Result<Option<Self>, Error> {
        let first = Identity::read_file(fs, config, NAME);
        let is_valid = |name| {
            fs.read(&config.dir.join(name))
                .is_ok_and(|bytes| Identity::parse(&String::from_utf8_lossy(&bytes)).is_some())
        };
        if !matches!(first, Ok(Some(_))) && !is_valid(NAME) && is_valid(COPY_NAME) {
            return Identity::read_file(fs, config, COPY_NAME);
        }
        first
    }

    fn read_file(fs: &dyn Fs, config: &Config, name: &str) -> Result<Option<Self>, Error> {
        let path = config.dir.join(name);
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
            (None, Some(format)) if format > WITH_TICKETS => format!(
                "its file `{NAME}` has the newer version {format}, but this server reads 1 to \
                 {WITH_TICKETS}"
            ),
            (None, _) => format!("its file `{NAME}` is damaged"),
        };
        let dir = config.dir.clone();
        Err(Error::Identity { dir, why })
    }

    /// Writes or replaces the file and its copy. Their directory entries are not durable yet.
    pub fn create(&self, fs: &dyn Fs, dir: &Path) -> io::Result<()> {
        self.write(fs, dir, COPY_NAME)?;
        self.write(fs, dir, NAME)
    }

    /// Writes both files if both are gone, and the directory is not.
    pub fn recreate(&self, fs: &dyn Fs, dir: &Path) -> io::Result<()> {
        if fs
            .list(dir)?
            .iter()
            .any(|name| name == NAME || name == COPY_NAME)
        {
            return Ok(());
        }
        Identity::mark_opened(fs, dir)?;
        self.create(fs, dir)?;
        fs.sync_dir(dir)
    }

    /// Whether an empty store would be this directory's first one. `names`: its files.
    pub fn may_found(&self, names: &[OsString]) -> bool {
        self.origin.cluster_id.is_none() && !names.iter().any(|name| name == OPENED_NAME)
    }

    /// Its directory entry is not durable yet.
    pub fn mark_opened(fs: &dyn Fs, dir: &Path) -> io::Result<()> {
        match fs.create_new(&dir.join(OPENED_NAME)) {
            Err(error) if error.kind() == ErrorKind::AlreadyExists => Ok(()),
            created => created.map(drop),
        }
    }

    /// Writes each of the two files anew unless it says this. `damaged` gets the new path of one
    /// that had to be set aside.
    pub fn mend(&self, fs: &dyn Fs, dir: &Path, damaged: impl Fn(&Path)) -> io::Result<()> {
        for name in [NAME, COPY_NAME] {
            let mut found = fs.read(&dir.join(name));
            let is_missing = matches!(&found, Err(error) if error.kind() == ErrorKind::NotFound);
            if found.is_err() && !is_missing {
                // One failed read does not show that the file is damaged.
                found = fs.read(&dir.join(name));
            }
            let found = found
                .ok()
                .and_then(|it| Identity::parse(&String::from_utf8_lossy(&it)));
            if found.is_none() && !is_missing {
                let kept_as = dir.join(format!("damaged-{name}"));
                fs.rename(&dir.join(name), &kept_as)?;
                damaged(&kept_as);
            }
            if found.as_ref() != Some(self) {
                match self.write(fs, dir, name) {
                    // The next start tries again. A full disk must not keep this one from serving.
                    Err(error) if error.kind() == ErrorKind::StorageFull => {}
                    written => written?,
                }
            }
        }
        Ok(())
    }

    fn write(&self, fs: &dyn Fs, dir: &Path, name: &str) -> io::Result<()> {
        let tmp = dir.join(TMP_NAME);
        match fs.unlink(&tmp) {
            Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        let file = fs.create_new(&tmp)?;
        file.write_all_at(self.text().as_bytes(), 0)?;
        // Sync before rename: the rename may become durable first and leave an empty file.
        file.sync(SyncMode::All)?;
        fs.rename(&tmp, &dir.join(name))
    }

    /// For a directory whose store was removed, and whose next store is to count as its first.
    pub fn unmark_opened(fs: &dyn Fs, dir: &Path) -> io::Result<()> {
        match fs.unlink(&dir.join(OPENED_NAME)) {
            Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
            _ => fs.sync_dir(dir),
        }
    }

    fn text(&self) -> String {
        let (cluster, id) = (&self.cluster, self.id);
        let tickets = self.ticket.iter().chain(&self.origin.tickets);
        let tickets: String = tickets.map(|ticket| format!(" {ticket:016x}")).collect();
        let format = if tickets.is_empty() {
            self.origin.format
        } else {
            WITH_TICKETS
        };
        let founders = self.origin.founders.iter().map(|id| format!(" {id}"));
        let founders: String = founders.collect();
        let mut text =
            format!("{PROGRAM}{format}\ncluster {cluster}\nnode {id}\nfounders{founders}\n");
        if !tickets.is_empty() {
            text += &format!("tickets{tickets}\n");
        }
        if let Some(cluster_id) = self.origin.cluster_id {
            text += &format!("cluster-id {cluster_id:016x}\n");
        }
        // A changed digit among the founders would change the quorum.
        format!("{text}crc32 {:08x}\n", crc32fast::hash(text.as_bytes()))
    }

    fn parse(text: &str) -> Option<Self> {
        let format = parse_format(text).filter(|format| (1..=WITH_TICKETS).contains(format))?;
        let mut lines = text.lines().skip(1);
        let cluster = lines.next()?.strip_prefix("cluster ")?.to_owned();
        let id = NodeId(lines.next()?.strip_prefix("node ")?.parse().ok()?);
        let founders = lines.next()?.split(' ').skip(1).map(|id| id.parse().ok());
        let founders: Vec<u64> = founders.collect::<Option<_>>()?;
        let from_hex = |hex| u64::from_str_radix(hex, 16).ok();
        let mut tickets = Vec::new();
        if format == WITH_TICKETS {
            tickets = (lines.next()?.split(' ').skip(1).map(from_hex)).collect::<Option<_>>()?;
        }
        let ticket = tickets.pop_if(|_| founders.is_empty());
        let origin = Origin {
            founders,
            tickets,
            cluster_id: lines.next()?.strip_prefix("cluster-id ").and_then(from_hex),
            format: format.min(FORMAT),
        };
        let identity = Identity {
            cluster,
            id,
            origin,
            ticket,
        };
        // This checks the checksum too.
        (identity.text() == text).then_some(identity)
    }
}

fn parse_format(text: &str) -> Option<u8> {
    text.lines().next()?.strip_prefix(PROGRAM)?.parse().ok()
}

/// The tickets are random, so no test of a whole server could write these files again.
#[cfg(all(test, not(madsim)))]
#[test]
fn the_golden_files_of_version_3_are_what_a_server_writes() {
    const TICKETS: [u64; 2] = [0x6d1f_03a4_9be2_5c77, 0x00c4_e87b_5a9d_1036];
    let fs = afterimage_engine::fs::OsFs;
    let blank = |id| Identity::blank(&Config::new("golden", NodeId(id), "", [(NodeId(id), "")]));
    let mut founder = blank(1);
    founder.ticket = None;
    founder.origin.founders = vec![1, 2];
    founder.origin.tickets = TICKETS.to_vec();
    let mut unreached = blank(2);
    unreached.ticket = Some(TICKETS[1]);
    for identity in [founder, unreached] {
        let dir = tempfile::tempdir().unwrap();
        identity.create(&fs, dir.path()).unwrap();
        let golden = format!("tests/golden/v6-tickets/node-{}/{NAME}", identity.id);
        let golden = fs.read(&Path::new(env!("CARGO_MANIFEST_DIR")).join(golden));
        let golden = String::from_utf8(golden.unwrap()).unwrap();
        for name in [NAME, COPY_NAME] {
            let written = fs.read(&dir.path().join(name)).unwrap();
            assert_eq!(String::from_utf8(written).unwrap(), golden);
        }
    }
}
