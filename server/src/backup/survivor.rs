//! Recovery from the loss of a majority: what one member's directory has, and a new cluster from it.

use std::fmt;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use afterimage_engine::format::decode_membership;
use afterimage_engine::inspect::{Contents, Inspector};
use afterimage_engine::repair::Doubt;
use afterimage_engine::store::SnapshotReader;
use afterimage_engine::{Entry, EntryKind};

use super::date;
use super::file::PIECE_BYTES;
use super::found::{Founding, Target, TermBump};
use super::skip::{Skipped, user_command};
use crate::identity::Identity;
use crate::workers::{on_thread, outvoted};
use crate::{Error, Index, Membership, NodeId, Term, rt};

/// The directory of a stopped member. It stays locked while this exists, and is never changed.
/// `Display` says what a recovery from it keeps, and what may be lost.
#[derive(Debug)]
pub struct Survivor {
    /// The member.
    pub id: NodeId,
    /// The newest membership in its log.
    pub membership: Membership,
    /// The term of its last entry. The best survivor has the highest, and then the highest index.
    pub last_term: Term,
    /// Its last entry. A command that is not in its log is lost, even if it was acknowledged.
    pub last_index: Index,
    /// When its last command was proposed, unless the snapshot covers that.
    pub last_proposed_at: Option<SystemTime>,
    /// The cluster had committed at least this many entries.
    pub commit_index: Index,
    /// What it had lost to damage, if its repair was not finished.
    pub doubt: Option<Doubt>,
    term_margin: u64,
    identity: Identity,
    contents: Arc<Contents>,
    skipped: Skipped,
    _lock: Inspector,
}

impl Survivor {
    /// Reads and checks all that a recovery would keep. It fails if a server is using the directory,
    /// or if that is damaged.
    pub async fn examine(dir: impl AsRef<Path>) -> Result<Survivor, Error> {
        let (fs, dir) = (rt::read_only_disk().await, dir.as_ref().to_owned());
        on_thread(move || {
            let inspector = Inspector::open(fs.clone(), &dir)?;
if outvoted::is_marked(&*fs, &dir)? {
return Err(Error::Refused(format!("a majority has found the state in {} wrong. To use it all the same, delete its \
                     file `outvoted`", dir.display())));
}
            Survivor::read(inspector, Identity::find(&*fs, &dir)?)
        })
        .await
    }

    fn read(inspector: Inspector, identity: Identity) -> Result<Survivor, Error> {
        let (contents, member) = (inspector.contents()?, inspector.member()?);
        let report = &contents.report;
        if report.last_index == Index(0) {
            return Err(Error::Refused(format!(
                "{} has no entries",
                inspector.dir().display()
            )));
        }
        let (mut membership, mut last_term) = (Membership::of(identity.founders()), Term(0));
        let mut commit_index = report
            .commit_hint
            .max(member.as_ref().map_or(Index(0), |it| it.committed));
        if let Some(snapshot) = &contents.snapshot {
            let (meta, mut next) = (snapshot.meta(), pieces(snapshot));
            last_term = meta.last_term;
            // A snapshot that a joiner has taken before the first change has no members.
            if !meta.membership.voters.is_empty() {
                membership.clone_from(&meta.membership);
            }
            commit_index = commit_index.max(meta.last_index);
            while !next()?.is_empty() {}
        }
        let mut last_proposed_at = None;
        visit_entries(&contents, |entries| {
            for entry in entries {
                last_term = entry.term;
                if let Ok(ms @ 1..) = u64::try_from(entry.timestamp_ms) {
                    last_proposed_at = UNIX_EPOCH.checked_add(Duration::from_millis(ms));
                }
                if entry.kind == EntryKind::Membership
                    && let Some(changed) = decode_membership(&entry.data)
                {
                    membership = changed;
                }
            }
            Ok(())
        })?;
        Ok(Survivor {
            id: identity.id,
            membership,
            last_term,
            last_index: report.last_index,
            last_proposed_at,
            commit_index,
            doubt: member.and_then(|member| member.doubt),
            term_margin: 0,
            identity,
            contents: Arc::new(contents),
            skipped: Skipped::default(),
            _lock: inspector,
        })
    }

    /// See [`Backup::term_margin`](crate::Backup::term_margin).
    #[must_use]
    pub fn term_margin(mut self, margin: u64) -> Self {
        self.term_margin = margin;
        self
    }

    /// The bytes that the state machine's `apply` gets for this entry.
    pub async fn command(&self, index: Index) -> Result<Vec<u8>, Error> {
        Ok(user_command(&self.entry(index).await?)?.1.to_vec())
    }

    /// Has the recovery leave out the command of this entry, and its client's retries of it.
    pub async fn skip(&mut self, index: Index) -> Result<(), Error> {
        let entry = self.entry(index).await?;
        self.skipped.add(&entry)
    }

    async fn entry(&self, index: Index) -> Result<Entry, Error> {
        let (contents, last) = (self.contents.clone(), self.last_index);
        let covered = (contents.report.snapshot.as_ref()).map_or(Index(0), |meta| meta.last_index);
        if !(covered.next()..=last).contains(&index) {
            return Err(Error::Refused(format!(
                "entry {index} is not in this log, which goes from after entry {covered} to entry {last}"
            )));
        }
        on_thread(move || Ok(contents.entries(index, 0)?.swap_remove(0))).await
    }

    /// Creates `dir` with the survivor's snapshot and whole log, as
    /// [`Backup::restore`](crate::Backup::restore) does. **Acknowledged commands may be lost.**
    pub async fn recover_accepting_loss(self, dir: impl AsRef<Path>) -> Result<(), Error> {
        let (fs, dir) = (rt::disk().await, dir.as_ref().to_owned());
        let term_bump = TermBump::new(self.term_margin);
        on_thread(move || {
            let Survivor {
                last_term,
                identity,
                contents,
                skipped,
                _lock,
                ..
            } = self;
            let target = Target {
                dir,
                cluster: identity.cluster,
                id: identity.id,
                old_id: identity.origin.cluster_id,
                term_bump,
            };
            let old_term = last_term.max(contents.report.hard_state.term);
            Founding::run(&fs, &target, old_term, |founding| {
                if let Some(snapshot) = &contents.snapshot {
                    let meta = snapshot.meta();
                    founding.install(meta.last_index, meta.last_term, pieces(snapshot))?;
                }
                visit_entries(&contents, |entries| {
                    founding.append(skipped.leave_out(entries))
                })
            })
        })
        .await
    }
}

fn pieces(snapshot: &SnapshotReader) -> impl FnMut() -> Result<Vec<u8>, Error> {
    let mut offset = 0;
    move || {
        Ok(snapshot
            .read(offset)
            .inspect(|piece| offset += piece.len() as u64)?)
    }
}

/// Those after the snapshot.
fn visit_entries(
    contents: &Contents,
    mut visit: impl FnMut(Vec<Entry>) -> Result<(), Error>,
) -> Result<(), Error> {
    let mut last = contents
        .report
        .snapshot
        .as_ref()
        .map_or(Index(0), |meta| meta.last_index);
    while last < contents.report.last_index {
        let entries = contents.entries(last.next(), PIECE_BYTES)?;
        last = last + entries.len() as u64;
        visit(entries)?;
    }
    Ok(())
}

impl fmt::Display for Survivor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Survivor {
            id,
            last_term,
            last_index: last,
            commit_index: commit,
            ..
        } = self;
        let (cluster, voters) = (&self.identity.cluster, &self.membership.voters);
        writeln!(
            f,
            "node {id} of cluster `{cluster}`, whose voters were {voters:?}"
        )?;
        write!(f, "kept: its log up to entry {last} of term {last_term}")?;
        if let Some(time) = self.last_proposed_at {
            write!(f, ", with commands until {}", date(time))?;
        }
        if commit > last {
            write!(
                f,
                "\nlost: at least the committed entries {} to {commit}",
                last.next()
            )?;
        }
        write!(
            f,
            "\nmay be lost: every command that only other members had, even if it was acknowledged"
        )?;
        write!(
            f,
            "\nmay take effect: commands in its log that were never acknowledged"
        )?;
        for index in self.skipped.indexes() {
            write!(f, "\nleft out: the command of entry {index}")?;
        }
        if let Some(doubt) = self.doubt {
            write!(f, "\nits repair was not finished: it {doubt}")?;
        }
        Ok(())
    }
}
