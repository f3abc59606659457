//! Triggers for power cuts and I/O failures. A test *arms* one on the simulated disk. It then fires
//! once, at the n-th file operation that matches its pattern.

use std::fmt;
use std::str::FromStr;

use super::image::SECTOR;
use super::{CrashPoint, FaultKind, OpKind};

/// Selects operations by kind (`None`: any) and file name. Written as `write`, `sync:log-*`,
/// `*:log-*` or `*`. A rename or link is matched by its new name: `rename:snapshot`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Pattern {
    pub kind: Option<OpKind>,
    /// `*` matches any run of characters. A name without a slash is compared
    /// with the last component of the path, one with a slash with all of it.
    pub name: String,
}

impl Pattern {
    /// Every operation.
    pub fn any() -> Self {
        Pattern {
            kind: None,
            name: "*".into(),
        }
    }

    fn matches_kind(&self, kind: OpKind) -> bool {
        self.kind.is_none_or(|wanted| wanted == kind)
    }

    pub fn matches(&self, kind: OpKind, name: &str) -> bool {
        if !self.matches_kind(kind) {
            return false;
        }
        let name = match name.rsplit_once('/') {
            Some((_, last)) if !self.name.contains('/') => last,
            _ => name,
        };
        glob(&self.name, name)
    }
}

impl fmt::Display for Pattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = self.kind.map_or("*", OpKind::as_str);
        match self.name.as_str() {
            "*" => f.write_str(kind),
            name => write!(f, "{kind}:{name}"),
        }
    }
}

impl FromStr for Pattern {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (kind, name) = text.split_once(':').unwrap_or((text, "*"));
        let kind = match kind {
            "*" => None,
            kind => Some(kind.parse()?),
        };
        if name.is_empty() || name.contains(char::is_whitespace) {
            return Err(format!("not a name in a pattern: {name:?}"));
        }
        Ok(Pattern {
            kind,
            name: name.into(),
        })
    }
}

/// Cuts the power at the `nth` (from 1) matching mutating operation after it was armed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CrashTrigger {
    pub pattern: Pattern,
    pub nth: u64,
    pub point: CrashPoint,
}

/// The `nth` (from 1) matching operation (reads included) fails. `Short` counts only reads and
/// writes that can stop short, `Lost` and `Misdirected` only syncs of files.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FailTrigger {
    pub pattern: Pattern,
    pub nth: u64,
    pub fault: FaultKind,
}

/// The triggers that have not fired yet. Their `nth` is the number of matches still to come.
#[derive(Debug, Clone, Default)]
pub(super) struct Armed {
    pub crash: Option<CrashTrigger>,
    pub fails: Vec<FailTrigger>,
}

impl Armed {
    /// Whether any trigger counts operations of this kind, depending on their file's name.
    pub fn may_match(&self, kind: OpKind) -> bool {
        let crash = self.crash.as_ref().filter(|_| kind.mutates());
        crash.is_some_and(|crash| crash.pattern.matches_kind(kind))
            || self
                .fails
                .iter()
                .any(|fail| fail.pattern.matches_kind(kind))
    }

    /// Counts one operation. Returns where in it the power is cut, if it is.
    pub fn crash(&mut self, kind: OpKind, name: &str) -> Option<CrashPoint> {
        let trigger = self.crash.as_mut()?;
        if !kind.mutates() || !trigger.pattern.matches(kind, name) {
            return None;
        }
        trigger.nth -= 1;
        if trigger.nth > 0 {
            return None;
        }
        self.crash.take().map(|trigger| trigger.point)
    }

    /// Counts one operation on `len` bytes. Returns the fault to inject, if any. If several
    /// triggers fire at once, all are used up, and the one that was armed first wins.
    pub fn fail(&mut self, kind: OpKind, name: &str, offset: u64, len: u64) -> Option<FaultKind> {
        let mut fired = None;
        self.fails.retain_mut(|trigger| {
            let applies = match trigger.fault {
                FaultKind::Short => can_be_short(kind, offset, len),
                fault => !fault.is_latent() || kind == OpKind::Sync,
            };
            if !applies || !trigger.pattern.matches(kind, name) {
                return true;
            }
            trigger.nth -= 1;
            if trigger.nth == 0 {
                fired = fired.or(Some(trigger.fault));
            }
            trigger.nth > 0
        });
        fired
    }
}

/// Whether an operation may transfer fewer than its `len` bytes. A write of exactly one aligned
/// sector may not, because stores rely on it being atomic across a power cut.
pub(crate) fn can_be_short(kind: OpKind, offset: u64, len: u64) -> bool {
    let sector = SECTOR as u64;
    match kind {
        OpKind::Read => len >= 2,
        OpKind::Write => len >= 2 && (len != sector || !offset.is_multiple_of(sector)),
        _ => false,
    }
}

/// Whether `pattern`, in which `*` is any run of characters, matches all of `name`.
fn glob(pattern: &str, name: &str) -> bool {
    // No name has a NUL, so `?` stays an ordinary character.
    wildmatch::WildMatchPattern::<'*', '\0'>::new(pattern).matches(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_matches_kind_and_name() {
        fn matches(pattern: &str, kind: OpKind, name: &str) -> bool {
            let parsed: Pattern = pattern.parse().unwrap();
            assert_eq!(parsed.to_string(), pattern);
            parsed.matches(kind, name)
        }
        assert!(matches("*", OpKind::Read, "anything"));
        assert!(matches("write", OpKind::Write, "log-1.seg"));
        assert!(!matches("write", OpKind::Sync, "log-1.seg"));
        assert!(matches("sync:log-*", OpKind::Sync, "log-1.seg"));
        assert!(!matches("sync:log-*", OpKind::Sync, "snapshot"));
        assert!(matches("*:*.tmp", OpKind::Write, "a.tmp"));
        assert!(!matches("*:*.tmp", OpKind::Write, "a.tmp2"));
        assert!(matches("rename:snapshot", OpKind::Rename, "n1/snapshot"));
        assert!(matches("rename:n1/*", OpKind::Rename, "n1/snapshot"));
        assert!(!matches("rename:n2/*", OpKind::Rename, "n1/snapshot"));
        assert!(matches("*:a*b*c", OpKind::Len, "aXbXbYc"));
        assert!(!matches("*:a*b*c", OpKind::Len, "aXcXb"));
        assert!(!matches("*:ab*ba", OpKind::Len, "aba"));
        assert!(matches("sync_dir:.", OpKind::SyncDir, "."));
    }

    #[test]
    fn an_invalid_pattern_is_refused() {
        for text in ["", "frobnicate", "write:", "write:a b", "Sync"] {
            assert!(text.parse::<Pattern>().is_err(), "{text:?}");
        }
    }

    #[test]
    fn each_trigger_counts_its_own_matches() {
        let mut armed = Armed::default();
        let trigger = |pattern: &str, nth, fault| FailTrigger {
            pattern: pattern.parse().unwrap(),
            nth,
            fault,
        };
        armed.fails.push(trigger("write", 2, FaultKind::Eio));
        armed.fails.push(trigger("*", 2, FaultKind::Enospc));
        armed.fails.push(trigger("*", 1, FaultKind::Short));
        let mut ops = [OpKind::Sync, OpKind::Write, OpKind::Write, OpKind::Write].into_iter();
        let mut next = || armed.fail(ops.next().unwrap(), "f", 0, 10);
        assert_eq!(next(), None, "a sync cannot be short");
        assert_eq!(next(), Some(FaultKind::Enospc), "armed before the short");
        assert_eq!(next(), Some(FaultKind::Eio));
        assert_eq!(next(), None);
        assert_eq!(armed.fails, []);
    }
}
