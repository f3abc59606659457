//! Picks the target of a disk fault. The world calls `count` for each file operation, and `choose`
//! when it sets a fault up. Each pair of operation and kind of file seen so far is equally likely,
//! however rare it is: a snapshot's rename is hit as often as the log's writes.

use std::collections::BTreeMap;

use crate::disk::{OpKind, OpRecord, Pattern};

/// In a plan's pattern, such as `sync:?`, this file name leaves the kind of file to `choose`.
const DRAWN: &str = "?";
/// A fault hits the `nth` matching operation from now. `choose` limits `nth` to this.
const NTH_MAX: u64 = 8;

/// The counts, by whether the member was opening its store, the operation, and the kind of file.
/// A fault that is planned for a recovery must aim at an operation that occurs in one.
#[derive(Debug, Default)]
pub struct OpStats([[BTreeMap<FileKind, Seen>; OpKind::ALL.len()]; 2]);

#[derive(Debug)]
struct Seen {
    /// Matches the names of all files of this kind.
    pattern: String,
    count: u64,
}

/// `log-1` and `log-2` are of the same kind, and `log-a` and `log-b` are of two others.
///
/// It holds hashes, so that counting needs no string. The derived order decides which kind is
/// drawn: another hash or order of fields would change the runs of known seeds.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct FileKind {
    leading_letters_hash: u64,
    has_digit: bool,
    /// 0 if the name has a digit.
    name_hash: u64,
}

impl OpStats {
    pub fn count(&mut self, opening: bool, op: &OpRecord) {
        let path = op.to.as_ref().unwrap_or(&op.path);
        let name = path.rfind('/').map_or(&**path, |slash| &path[slash + 1..]);
        let new = || Seen {
            // A plan's text can't have these characters in a name.
            pattern: pattern(name).replace(|c: char| c.is_whitespace() || c.is_control(), "*"),
            count: 0,
        };
        let files = &mut self.0[usize::from(opening)][op.kind as usize];
        files.entry(file_kind(name)).or_insert_with(new).count += 1;
    }

    /// Replaces `?` with a kind of file, by the random number `draw`, and chooses the operation if
    /// the plan left it open. Limits `nth` to about the rate of such operations per second, so
    /// that the fault does not wait long for a rare one. `observed_seconds` is summed over members.
    pub fn choose(
        &self,
        opening: bool,
        pattern: &mut Pattern,
        nth: &mut u64,
        draw: u64,
        observed_seconds: u64,
    ) {
        if pattern.name != DRAWN {
            return;
        }
        let fits = |kind: OpKind| match pattern.kind {
            Some(wanted) => kind == wanted,
            None => kind.mutates(),
        };
        let mut candidates = Vec::new();
        for (kind, files) in OpKind::ALL.into_iter().zip(&self.0[usize::from(opening)]) {
            if fits(kind) {
                candidates.extend(files.values().map(|seen| (kind, seen)));
            }
        }
        if candidates.is_empty() {
            "*".clone_into(&mut pattern.name);
            return;
        }
        let (kind, seen) = candidates[(draw % candidates.len() as u64) as usize];
        pattern.kind = Some(kind);
        pattern.name.clone_from(&seen.pattern);
        let per_second = 1 + seen.count / observed_seconds.max(1);
        // Wraps around: with a limit of 3, the values 1 to 5 become 1, 2, 3, 1, 2.
        *nth = 1 + nth.saturating_sub(1) % per_second.min(NTH_MAX);
    }
}

fn file_kind(name: &str) -> FileKind {
    let letters = name.bytes().take_while(u8::is_ascii_alphabetic);
    let has_digit = name.bytes().any(|byte| byte.is_ascii_digit());
    FileKind {
        leading_letters_hash: fnv_1a(letters),
        has_digit,
        name_hash: if has_digit { 0 } else { fnv_1a(name.bytes()) },
    }
}

fn fnv_1a(bytes: impl Iterator<Item = u8>) -> u64 {
    bytes.fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3)
    })
}

/// A pattern that matches all files of this one's kind: `log-*` for `log-17.seg`, `*.sst` for
/// `012.sst`. A name without a digit matches only itself.
fn pattern(name: &str) -> String {
    if !name.bytes().any(|byte| byte.is_ascii_digit()) {
        return name.to_owned();
    }
    let letters = name.bytes().take_while(u8::is_ascii_alphabetic).count();
    match name.rsplit_once('.') {
        Some((_, end)) if letters == 0 && end.bytes().all(|byte| byte.is_ascii_alphabetic()) => {
            format!("*.{end}")
        }
        _ => {
            let has_separator = name[letters..].starts_with(|c: char| c.is_ascii_punctuation());
            let prefix_len = letters + usize::from(has_separator);
            format!("{}*", &name[..prefix_len])
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::check::testing::op;
    use crate::disk::OpOutcome;

    const NOT_OPENING: bool = false;

    /// Counts each operation as often as its last field says.
    fn counted(ops: &[(OpKind, &str, u64)]) -> OpStats {
        let mut op_stats = OpStats::default();
        for (kind, path, count) in ops {
            let op = op(1, *kind, path, 0, OpOutcome::Ok);
            (0..*count).for_each(|_| op_stats.count(NOT_OPENING, &op));
        }
        op_stats
    }

    #[test]
    fn files_of_one_kind_have_one_pattern() {
        let check = |name: &str, expected: &str| assert_eq!(pattern(name), expected);
        check("log-17-1.seg", "log-*");
        check("log", "log");
        check("hardstate-00a1.tmp", "hardstate-*");
        check("wal3", "wal*");
        check("000012.sst", "*.sst");
        check("000012", "*");
        check("journal.new", "journal.new");
    }

    #[test]
    fn each_name_without_a_digit_is_chosen() {
        let names = ["wal-a", "wal-b", "wal"];
        let op_stats = counted(&names.map(|name| (OpKind::Sync, name, 3)));
        let chosen = (0..3).map(|draw| {
            let mut pattern = "sync:?".parse().unwrap();
            op_stats.choose(NOT_OPENING, &mut pattern, &mut 1, draw, 10);
            pattern.name
        });
        assert_eq!(
            chosen.collect::<BTreeSet<_>>(),
            names.map(str::to_owned).into()
        );
    }

    #[test]
    fn a_rare_operation_is_chosen_as_often_and_hit_at_once() {
        let op_stats = counted(&[
            (OpKind::Write, "n/log-1", 500),
            (OpKind::Sync, "n/log-2", 400),
            (OpKind::Rename, "snapshot", 2),
        ]);
        let choose = |text: &str, draw| {
            let (mut pattern, mut nth) = (text.parse().unwrap(), 7);
            op_stats.choose(NOT_OPENING, &mut pattern, &mut nth, draw, 10);
            format!("{pattern} nth={nth}")
        };
        assert_eq!(choose("*:?", 0), "write:log-* nth=7");
        assert_eq!(choose("*:?", 1), "sync:log-* nth=7");
        assert_eq!(choose("*:?", 2), "rename:snapshot nth=1");
        assert_eq!(choose("*:?", 3), "write:log-* nth=7");
        assert_eq!(choose("sync:?", 5), "sync:log-* nth=7");
        assert_eq!(choose("unlink:?", 5), "unlink nth=7", "none was seen");
        assert_eq!(choose("sync:log-*", 5), "sync:log-* nth=7");
    }
}
