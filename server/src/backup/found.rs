//! Writes the directory of a new cluster's only member, with an old cluster's state.
//!
//! Indexes, commands and sessions stay. The old members, their addresses and the old ID are taken
//! out of the snapshot and the entries, so that no server of the new cluster can learn them. The
//! directory is built under another name, and one rename makes it count.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::UNIX_EPOCH;

use afterimage_engine::fs::{Fs, Lock};
use afterimage_engine::node::session::{self, Decoder, Limits};
use afterimage_engine::raft::LogView;
use afterimage_engine::rule::Rule;
use afterimage_engine::store::{Batch, Options, Store, Writer};
use afterimage_engine::{Entry, EntryKind, Env, Event, HardState, Host, SnapshotMeta, Step};
use tracing::warn;

use super::{beside, failed};
use crate::call::ADDRESS_CLIENT;
use crate::cluster::{Origin, draw_restored_id};
use crate::config::{SESSIONS_MAX, validate_name};
use crate::identity::{FORMAT, Identity};
use crate::machine::{Command, Head};
use crate::{Error, Index, Membership, NodeId, Term, rt};

/// Its lock keeps a second run from emptying the directory of the first.
const CLAIM: &str = "FOUNDING";

/// JSON and metrics carry larger numbers inexactly.
const TERM_MAX: u64 = 1 << 53;

/// The directory to be made.
pub struct Target {
    pub dir: PathBuf,
    pub cluster: String,
    pub id: NodeId,
    pub old_id: Option<u64>,
    pub term_bump: TermBump,
}

/// Terms serve as fencing tokens, and nothing says which ones the old cluster, or an earlier restore,
/// has reached since. But no cluster keeps up an election per millisecond, so the clock is ahead of all.
#[derive(Clone, Copy)]
pub struct TermBump {
    now_ms: u64,
    margin: u64,
}

impl TermBump {
    pub fn new(margin: u64) -> Self {
        let now_ms = UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64;
        TermBump { now_ms, margin }
    }

    fn after(self, old: Term) -> Result<Term, Error> {
        let TermBump { now_ms, margin } = self;
        match old.0.saturating_add(1).max(now_ms).saturating_add(margin) {
            _ if !Rule::RestoresRaiseTheTerm.is_kept() => Ok(old),
            term @ ..=TERM_MAX => Ok(Term(term)),
            _ => Err(Error::Refused(format!(
                "with a margin of {margin}, the term would be above {TERM_MAX}"
            ))),
        }
    }
}

pub struct Founding {
    fs: Arc<dyn Fs>,
    identity: Identity,
    cluster_id: u64,
    has_sessions: bool,
    store: Store,
    writer: Writer,
}

impl Founding {
    /// `fill` gives it the old state, and `old_term` is the last that its source knew.
    pub fn run(
        fs: &Arc<dyn Fs>,
        target: &Target,
        old_term: Term,
        fill: impl FnOnce(&mut Founding) -> Result<(), Error>,
    ) -> Result<(), Error> {
        validate_name(&target.cluster)?;
        let (dir, term) = (&target.dir, target.term_bump.after(old_term)?);
        match fs.list(dir) {
            Ok(names) if !names.is_empty() => {
                return Err(Error::Refused(format!("{} is not empty", dir.display())));
            }
            Err(error) if error.kind() != ErrorKind::NotFound => {
                return Err(failed("list", dir)(error));
            }
            _ => {}
        }
        let is_atomic = Rule::RestoresAreAtomic.is_kept();
        let (parent, partial) = beside(dir, if is_atomic { ".afterimage-partial" } else { "" })?;
        fs.list(&parent).map_err(failed("open", &parent))?;
        let _claim = claim(&**fs, &partial).map_err(failed("set up", &partial))?;
        let build = || {
            // An interrupted run may have left files.
            empty(&**fs, &partial).map_err(failed("set up", &partial))?;
            let mut founding = Founding::begin(fs.clone(), &partial, target)?;
            fill(&mut founding)?;
            founding.finish(term)?;
            fs.rename(&partial, dir).map_err(failed("create", dir))
        };
        build().inspect_err(|_| discard(&**fs, &partial))?;
        fs.sync_dir(&parent)
            .and_then(|()| fs.unlink(&dir.join(CLAIM)))
            .map_err(failed("create", dir))
    }

    fn begin(fs: Arc<dyn Fs>, partial: &Path, target: &Target) -> Result<Self, Error> {
        let (cluster, id) = (target.cluster.clone(), target.id);
        let host = Host {
            fs: fs.clone(),
            env: Arc::new(Unobserved),
        };
        let options = Options {
            reserve_bytes: 0,
            ..Options::default()
        };
        let (store, _) = Store::open(host, partial, options).run()?;
        let cluster_id = target
            .old_id
            .filter(|_| !Rule::RestoredClustersAreNew.is_kept())
            .unwrap_or_else(draw_restored_id);
        let origin = Origin {
            founders: vec![id.0],
            tickets: Vec::new(),
            cluster_id: Some(cluster_id),
            format: FORMAT,
        };
        Ok(Founding {
            fs,
            identity: Identity {
                cluster,
                id,
                origin,
                ticket: None,
            },
            cluster_id,
            has_sessions: false,
            writer: store.writer(),
            store,
        })
    }

    /// `next` gives the pieces of the old snapshot, and then empty ones.
    pub fn install(
        &mut self,
        last_index: Index,
        last_term: Term,
        mut next: impl FnMut() -> Result<Vec<u8>, Error>,
    ) -> Result<(), Error> {
        let membership = Membership::of([self.identity.id]);
        let mut install = self.store.install(SnapshotMeta {
            last_index,
            last_term,
            membership,
        });
        let mut piece = self.rewrite_front(&mut next)?;
        while !piece.is_empty() {
            install.push(install.wanted(), piece, /* done */ false);
            while install.step()? == Step::Ran {}
            piece = next()?;
        }
        install.finish()?.run()?;
        Ok(())
    }

    /// Reads up to the end of the head, and returns those pieces with the new cluster's.
    fn rewrite_front(
        &mut self,
        next: &mut impl FnMut() -> Result<Vec<u8>, Error>,
    ) -> Result<Vec<u8>, Error> {
        let invalid =
            |why: String| Error::Refused(format!("the snapshot is not a server's: {why}"));
        let (mut decoder, mut sessions, mut after) =
            (Decoder::new(Limits::DEFAULT), Vec::new(), Vec::new());
        loop {
            let piece = next()?;
            if piece.is_empty() {
                return Err(invalid("it is too short".to_owned()));
            }
            let rest = decoder.push(&piece).map_err(invalid)?;
            sessions.extend_from_slice(&piece[..piece.len() - rest.len()]);
            after.extend_from_slice(rest);
            if let Some((mut head, rest)) = Head::split(&after).map_err(invalid)? {
                head.added.clear();
                if let Some((cluster_id, _)) = &mut head.upgraded {
                    (*cluster_id, self.has_sessions) = (self.cluster_id, true);
                }
                return Ok([&sessions, &head.encode(), rest].concat());
            }
        }
    }

    pub fn append(&mut self, mut entries: Vec<Entry>) -> Result<(), Error> {
        for entry in &mut entries {
            match (entry.kind, Command::of_entry(entry)) {
                (_, Some(Command::Upgrade { sessions_max, .. })) => {
                    entry.data = self.upgrade(entry.index, sessions_max);
                }
                (EntryKind::Membership, _)
                | (_, Some(Command::Address(..) | Command::ClusterId(_) | Command::Compare(_))) => {
                    (entry.kind, entry.data) = (EntryKind::Blank, Arc::default());
                }
                _ => {}
            }
        }
        self.write(entries.into())
    }

    fn upgrade(&mut self, index: Index, sessions_max: u64) -> Arc<[u8]> {
        self.has_sessions = true;
        let body = &Command::Upgrade {
            cluster_id: self.cluster_id,
            sessions_max,
        }
        .encode();
        session::Command {
            client: ADDRESS_CLIENT,
            sequence: index.0,
            body,
        }
        .encode()
    }

    fn write(&mut self, batch: Batch) -> Result<(), Error> {
        let ticket = self.store.submit(batch)?;
        while self.store.persisted() < ticket {
            if self.writer.step()? != Step::Ran {
                let why = std::io::Error::other("no space or no file descriptor is left");
                return Err(failed("write", self.store.dir())(why));
            }
        }
        Ok(())
    }

    fn finish(&mut self, term: Term) -> Result<(), Error> {
        let last = self.store.last_index();
        let mut batch = Batch::from(HardState { term, vote: None });
        // The log must name the new cluster's ID from the first start on.
        if !self.has_sessions {
            let upgrade = self.upgrade(last.next(), SESSIONS_MAX);
            batch
                .entries
                .push(Entry::command(last.next(), term, upgrade));
        }
        self.write(batch)?;
        let (fs, partial) = (&*self.fs, self.store.dir());
        self.identity
            .create(fs, partial)
            .and_then(|()| fs.sync_dir(partial))
            .map_err(failed("write", partial))
    }
}

/// Creates the directory if it is missing, and locks it.
fn claim(fs: &dyn Fs, partial: &Path) -> std::io::Result<Box<dyn Lock>> {
    rt::create_private_dir(partial)?;
    match fs.create_dir(partial) {
        Err(error) if error.kind() != ErrorKind::AlreadyExists => return Err(error),
        _ => {}
    }
    fs.lock(&partial.join(CLAIM)).inspect_err(|error| {
        if error.kind() != ErrorKind::WouldBlock {
            discard(fs, partial);
        }
    })
}

fn empty(fs: &dyn Fs, partial: &Path) -> std::io::Result<()> {
    let mut names = fs.list(partial)?.into_iter().filter(|name| name != CLAIM);
    names.try_for_each(|name| fs.unlink(&partial.join(name)))
}

/// After a failure, which is the error that the caller needs.
fn discard(fs: &dyn Fs, partial: &Path) {
    let removed = match empty(fs, partial).and_then(|()| fs.unlink(&partial.join(CLAIM))) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
        _ => fs.remove_dir(partial),
    };
    if let Err(error) = removed {
        warn!("can't remove {}: {error}", partial.display());
    }
}

struct Unobserved;

impl Env for Unobserved {
    fn now_ms(&self) -> i64 {
        0
    }
    fn random(&self) -> u64 {
        rt::random()
    }
    fn observe(&self, _: Event) {}
    fn wants_entries(&self) -> bool {
        false
    }
}

#[test]
fn the_term_rises_whatever_the_clock_says() {
    let after = |now_ms, margin| TermBump { now_ms, margin }.after(Term(7)).ok();
    assert_eq!(after(0, 0), Some(Term(8)));
    assert_eq!(after(0, 100), Some(Term(108)));
    assert_eq!(after(5000, 100), Some(Term(5100)));
    assert_eq!(after(5000, u64::MAX), None);
}
