//! The part of an [`Inspector`] that writes: it copies a directory as a backup, and carries out the
//! [`Repair`] that `repair.rs` has proposed.

use std::path::Path;

use super::repair::{Action, Repair};
use super::{Inspector, holds_state, is_unfinished};
use crate::commit_hint;
use crate::dir::Dir;
use crate::error::{Error, Result};
use crate::fs::SyncMode;
use crate::hard_state::HardStateFile;
use crate::host::Env;
use crate::ids::Index;
use crate::job::run_now;
use crate::log::segment::{self, Link, SegmentHeader};
use crate::repair::aside::is_aside;
use crate::repair::file;

const COPY_BYTES: usize = 1 << 20;

impl Inspector {
    /// Copies all files of the store to the directory `to`, and returns the number of bytes. The
    /// copy and its name are durable on return.
    ///
    /// # Errors
    ///
    /// [`Error::Io`] with `AlreadyExists` if `to` exists and is not empty. If copying a file fails,
    /// for example on a full disk, the files copied so far are removed.
    pub fn back_up(&self, to: &Path) -> Result<u64> {
        let copy = Dir::new(self.fs.clone(), to);
        if !run_now(copy.create())? && !run_now(copy.list())?.is_empty() {
            return Err(Error::exists(to));
        }
        let is_store_file = |name: &&String| {
            let others = [commit_hint::NAME, file::NAME, file::SUSPECT];
            holds_state(name)
                || others.contains(&name.as_str())
                || is_unfinished(name)
                || is_aside(name)
        };
        let mut bytes = 0;
        for name in self.names.iter().filter(is_store_file) {
            match self.copy_file(name, &copy) {
                Ok(n) => bytes += n,
                Err(e) => {
                    for name in run_now(copy.list())? {
                        run_now(copy.unlink(&name))?;
                    }
                    return Err(e);
                }
            }
        }
        run_now(copy.sync())?;
        run_now(copy.sync_parent())?;
        Ok(bytes)
    }

    fn copy_file(&self, name: &str, copy: &Dir) -> Result<u64> {
        let from = run_now(self.dir.open(name))?;
        let to = run_now(copy.create_new(name))?;
        let mut buf = vec![0; COPY_BYTES];
        let mut at = 0;
        loop {
            let n = from.read_now(&mut buf, at)?;
            run_now(to.write_all(&buf[..n], at))?;
            at += n as u64;
            if n < buf.len() {
                break;
            }
        }
        run_now(to.sync(SyncMode::All))?;
        Ok(at)
    }

    /// Carries out the proposed repair. Its changes are durable on return. After a crash or an
    /// error in the middle, proposing and repairing again leads to the same log.
    ///
    /// A [member](Inspector::member) with peers is left in doubt, and gets the rest from them.
    ///
    /// The inspector must come from [`Inspector::open_to_repair`], and nothing
    /// may have changed since the proposal.
    ///
    /// # Errors
    ///
    /// [`Error::Misuse`] if the repair is not possible, [`Error::Io`].
    pub fn carry_out(&mut self, repair: &Repair, env: &dyn Env) -> Result<()> {
        if !repair.is_possible() {
            return Err(Error::Misuse("the store would not open after this repair"));
        }
        if !repair.actions.is_empty() {
            let loses_vote = |action: &Action| matches!(action, Action::RewriteSlot { .. });
            self.record_doubt(repair.actions.iter().any(loses_vote))?;
        }
        if let Some(loss) = &repair.loss {
            self.keep_for_peers(loss.from)?;
        }
        for action in &repair.actions {
            match action {
                Action::RewriteSlot { .. } => {
                    let (mut file, _) = run_now(HardStateFile::open(&self.dir))?;
                    let may_be_outdated = true; // the bad slot may have been the newer one
                    run_now(file.recover(may_be_outdated))?;
                }
                Action::EndLog {
                    before,
                    floor,
                    generation,
                    link,
                    ..
                } => self.create_segment(*before, *floor, *generation, *link, env)?,
                Action::Remove { name, .. } => run_now(self.dir.unlink(name))?,
            }
        }
        run_now(self.dir.sync())?;
        self.names = run_now(self.dir.list())?;
        Ok(())
    }

    /// Ends the log before `base` by adding an empty segment there, which hides all older records
    /// from `base` on. Its header states that the log is durable up to `floor`.
    fn create_segment(
        &self,
        base: Index,
        floor: Index,
        generation: u64,
        prev: Link,
        env: &dyn Env,
    ) -> Result<()> {
        let (hard_state, _) = run_now(HardStateFile::open(&self.dir))?;
        let header = SegmentHeader {
            log_id: hard_state.current.log_id,
            base,
            generation,
            nonce: env.random(),
            prev,
            floor,
            created_at_ms: env.now_ms(),
        };
        run_now(segment::create_empty(
            &self.dir,
            &header,
            false,
            env.random(),
        ))
    }
}
