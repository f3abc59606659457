//! The update patterns that a report can name. A failure belongs to the first row that matches.

use super::entries::EntryId;
use super::entries::EntryKind::{Directory, Link, Special};
use super::rewrites::Rewrite;
use super::sqlite::SqliteFailure;
use crate::diagnostic::Topic;

/// In its texts, `{}` stands for the path.
pub(super) struct Pattern {
    pub name: &'static str,
    sign: Sign,
    cause: &'static str,
    fix: &'static str,
    pub edit: Edit,
    pub topic: Topic,
}

/// How a pattern is recognised.
enum Sign {
    Rewrite(fn(&Rewrite) -> bool),
    Sqlite(fn(&SqliteFailure) -> bool),
}

/// The fix as a change of the recording.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Edit {
    /// The new version gets a temporary name, is synced, and is renamed over the old one.
    Rename,
    /// The same with an exchange of the names. What is done to the old version comes after that.
    Exchange,
    /// The search adds the syncs that it has found missing.
    AddSyncs,
    /// A recording can't show what the program would write, so the fix is never called verified.
    Impossible,
}

const REPLACE: &str = "write a temporary file beside {}, fsync it, rename it to {}, and fsync the \
                       directory";
const RELINK: &str = "create the link under a temporary name beside {}, rename it to {} (mv -T), \
                      and fsync the directory";
const EXCHANGE: &str = "build the new one under a temporary name beside {}, fsync it and every file \
                        and directory in it, exchange it with {} (mv --exchange -T, or renameat2), \
                        and fsync the parent. Only then delete or move the old one";
const MOVE_LOCK: &str = "first move the lock to a file that is never replaced, such as {}.lock, in \
                         every program that takes it. Then ";
const SYNC_TARGET: &str = "fsync the new link's target, every file and directory in it, and each \
                           directory above it. Then ";
const FLUSH: &str = ". Flush or close the file before the fsync";
const KEEP_MODE: &str = ". Create the file with the old permissions";
const KEEP_OLD: &str = ". Do not delete {} first";
const LINK_BACKUP: &str = ". Do not move {} away: hard-link it to a temporary name, and rename that \
                           to the backup";
const COPY_BACKUP: &str = ". Do not move {} away: copy it to a temporary name (cp -a), and rename \
                           that to the backup";
const TAKE_OVER: &str = ". Move nothing out of the old one: make hard links (cp -al)";
const LOCKED: &str = "{} is not replaced atomically, and it is a lock, which a rename would break";
const REMOVED: &str = "{} is removed before its replacement is in place";
const EARLY: &str = "{} has its final name before it is complete";

#[rustfmt::skip]
static PATTERNS: [Pattern; 13] = [
    Pattern { name: "locked-directory", sign: Sign::Rewrite(|it| it.is_locked && it.kind == Directory),
        cause: LOCKED,
        fix: MOVE_LOCK, edit: Edit::Exchange, topic: Topic::Locks },
    Pattern { name: "locked-file", sign: Sign::Rewrite(|it| it.is_locked),
        cause: LOCKED,
        fix: MOVE_LOCK, edit: Edit::Rename, topic: Topic::Locks },
    Pattern { name: "directory", sign: Sign::Rewrite(|it| it.kind == Directory),
        cause: "{} is removed before its replacement is complete and in place",
        fix: EXCHANGE, edit: Edit::Exchange, topic: Topic::Swaps },
    Pattern { name: "link", sign: Sign::Rewrite(|it| it.kind == Link),
        cause: REMOVED,
        fix: RELINK, edit: Edit::Rename, topic: Topic::Swaps },
    Pattern { name: "special-file", sign: Sign::Rewrite(|it| it.kind == Special),
        cause: REMOVED,
        fix: "create it under a temporary name beside {}, rename it to {}, and fsync the directory",
        edit: Edit::Rename, topic: Topic::Swaps },
    Pattern { name: "renamed-early", sign: Sign::Rewrite(|it| it.is_renamed_early),
        cause: EARLY,
        fix: REPLACE, edit: Edit::Rename, topic: Topic::InPlace },
    Pattern { name: "new-file", sign: Sign::Rewrite(|it| !it.replaces),
        cause: EARLY,
        fix: REPLACE, edit: Edit::Rename, topic: Topic::InPlace },
    Pattern { name: "moved-away", sign: Sign::Rewrite(|it| it.backup.is_some()),
        cause: "{} is moved away before its replacement is in place",
        fix: REPLACE, edit: Edit::Rename, topic: Topic::InPlace },
    Pattern { name: "deleted", sign: Sign::Rewrite(|it| it.removed.is_some()),
        cause: "{} is deleted before its replacement is in place",
        fix: REPLACE, edit: Edit::Rename, topic: Topic::InPlace },
    Pattern { name: "in-place", sign: Sign::Rewrite(|_| true),
        cause: "{} is rewritten in place",
        fix: REPLACE, edit: Edit::Rename, topic: Topic::InPlace },
    Pattern { name: "sqlite-synchronous", sign: Sign::Sqlite(|it| it.lacks_sync),
        cause: "with its present setting, SQLite does not sync each step of a commit to {}",
        fix: "run PRAGMA synchronous=EXTRA on each connection to {}",
        edit: Edit::AddSyncs, topic: Topic::Sqlite },
    Pattern { name: "sqlite-transaction", sign: Sign::Sqlite(|it| it.is_between_commits),
        cause: "one change of {} takes several commits, and the check rejects the data in between",
        fix: "one transaction (BEGIN ... COMMIT) around the statements of that change",
        edit: Edit::Impossible, topic: Topic::Sqlite },
    Pattern { name: "sqlite-journal", sign: Sign::Sqlite(|it| !it.has_journal),
        cause: "SQLite changes {} without a journal on the disk",
        fix: "PRAGMA journal_mode=DELETE or WAL, in place of OFF or MEMORY",
        edit: Edit::Impossible, topic: Topic::Sqlite },
];

impl Pattern {
    pub fn of_rewrite(rewrite: &Rewrite) -> &'static Self {
        let matches = |it: &&Self| matches!(it.sign, Sign::Rewrite(is) if is(rewrite));
        PATTERNS.iter().find(matches).expect("one row takes any")
    }

    pub fn of_sqlite(failure: &SqliteFailure) -> Option<&'static Self> {
        (PATTERNS.iter()).find(|it| matches!(it.sign, Sign::Sqlite(is) if is(failure)))
    }

    pub fn cause(&self, path: &str) -> String {
        self.cause.replace("{}", path)
    }

    /// The fix for a database. That for a rewrite has further [`steps`](Self::steps).
    pub fn fix(&self, path: &str) -> String {
        self.fix.replace("{}", path)
    }

    /// All that `replacement.rs` does to this rewrite, with `{}` for its path. Some steps depend on
    /// what becomes of the old version, whatever the pattern is.
    pub fn steps(of: &Rewrite) -> String {
        let pattern = Self::of_rewrite(of);
        if of.is_locked {
            let mut unlocked = of.clone();
            unlocked.is_locked = false;
            return pattern.fix.to_owned() + &Self::steps(&unlocked);
        }
        let first = if of.is_link { SYNC_TARGET } else { "" };
        let last = match (of.removed, &of.backup) {
            _ if of.takes_over => TAKE_OVER,
            _ if pattern.edit == Edit::Exchange => "",
            _ if of.is_renamed_early => FLUSH,
            (Some(EntryId::File(_)), Some(_)) => LINK_BACKUP,
            (Some(EntryId::Other(_)), Some(_)) => COPY_BACKUP,
            (Some(_), None) => KEEP_OLD,
            (None, _) if of.keeps_file => KEEP_MODE,
            (None, _) => "",
        };
        [first, pattern.fix, last].concat()
    }
}
