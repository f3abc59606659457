//! Backups, and new clusters from a backup or from the directory of a survivor.
//!
//! A backup is one member's snapshot: `transfer` moves it, and `file` has its format. Both ways back
//! go through `found`, which writes a new directory and never changes its source.

mod file;
mod found;
mod skip;
mod survivor;
mod transfer;

use std::fmt;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

pub use self::survivor::Survivor;
pub use self::transfer::{Incoming, Outgoing};

use self::file::Reader;
use self::found::{Founding, Target, TermBump};
use crate::workers::on_thread;
use crate::{Error, Index, NodeId, Term, rt};

/// How many a server sends at once. Each keeps a snapshot's space on its disk.
pub const BACKUPS_MAX: usize = 4;
/// How often a caller asks whether its snapshot is saved.
pub const SNAPSHOT_POLL: Duration = Duration::from_millis(20);

/// A file from [`Client::backup`](crate::Client::backup) that was found intact.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Backup {
    /// The name of the cluster. Assign another to restore the backup under that name.
    pub cluster: String,
    /// As in [`Status::cluster_id`](crate::Status::cluster_id).
    pub cluster_id: Option<u64>,
    /// The last entry that it covers.
    pub index: Index,
    /// The term of that entry.
    pub term: Term,
    /// When the server began to send it, by that server's clock.
    pub taken_at: SystemTime,
    /// The size of the state, with the sessions.
    pub bytes: u64,
    term_margin: u64,
    path: PathBuf,
}

impl Backup {
    /// Reads the whole file and checks its checksums. It needs no cluster and no state machine, and
    /// so can't tell whether yours will accept the data.
    pub async fn verify(path: impl AsRef<Path>) -> Result<Backup, Error> {
        let (fs, path) = (rt::read_only_disk().await, path.as_ref().to_owned());
        on_thread(move || Reader::open(&*fs, &path)?.verify()).await
    }

    /// Adds this to the first term of the restored cluster. Without a margin, that term is above the
    /// backup's, and at least the time in milliseconds since 1970. A margin is needed if this
    /// machine's clock is behind, or if an earlier restore had one.
    #[must_use]
    pub fn term_margin(mut self, margin: u64) -> Self {
        self.term_margin = margin;
        self
    }

    /// Creates `dir` for server `id`, as the only member of a new cluster. Start that server and
    /// the others with [`Config::joins`](crate::Config::joins), and add those. The cluster has a new ID, so it and the old members refuse each other.
    ///
    /// `dir` must be missing or empty, and no mount point. After a crash it is as before or
    /// complete, and the call can be repeated.
    pub async fn restore(&self, id: NodeId, dir: impl AsRef<Path>) -> Result<(), Error> {
        let (source, fs) = (rt::read_only_disk().await, rt::disk().await);
        let (path, cluster, dir) = (
            self.path.clone(),
            self.cluster.clone(),
            dir.as_ref().to_owned(),
        );
        let term_bump = TermBump::new(self.term_margin);
        on_thread(move || {
            let mut reader = Reader::open(&*source, &path)?;
            let Backup {
                index,
                term,
                cluster_id,
                ..
            } = reader.backup;
            let target = Target {
                dir,
                cluster,
                id,
                old_id: cluster_id,
                term_bump,
            };
            Founding::run(&fs, &target, term, |founding| {
                founding.install(index, term, || reader.next())
            })
        })
        .await
    }
}

impl fmt::Display for Backup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Backup {
            cluster,
            index,
            term,
            bytes,
            ..
        } = self;
        let (path, time) = (self.path.display(), date(self.taken_at));
        write!(
            f,
            "{path}: cluster `{cluster}` up to entry {index} of term {term}, {bytes} bytes of state, taken {time}"
        )
    }
}

/// In UTC.
pub fn date(time: SystemTime) -> impl fmt::Display {
    // The formatter fails outside the years 1970 to 9999, and a clock can say anything.
    let last = SystemTime::UNIX_EPOCH + Duration::from_secs(253_402_300_799);
    humantime::format_rfc3339_seconds(time.clamp(SystemTime::UNIX_EPOCH, last))
}

/// The directory that has this path's name, and the path beside it with a longer name.
fn beside(path: &Path, suffix: &str) -> Result<(PathBuf, PathBuf), Error> {
    let Some(mut name) = path.file_name().map(ToOwned::to_owned) else {
        return Err(Error::Refused(format!(
            "the path {path:?} does not end in a name"
        )));
    };
    name.push(suffix);
    let parent = path.parent().filter(|parent| *parent != Path::new(""));
    Ok((
        parent.unwrap_or(Path::new(".")).to_owned(),
        path.with_file_name(name),
    ))
}

fn failed(verb: &str, path: &Path) -> impl FnOnce(std::io::Error) -> Error {
    Error::io(format!("{verb} {}", path.display()))
}
