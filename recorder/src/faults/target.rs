//! Which calls are made to fail, in which order, and the text that names one such fault.
//!
//! A call is addressed as the n-th of its kind from one call site. Unlike its number among all
//! operations, that stays the same when threads run in another order.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::str::FromStr;

use afterimage_disk::recording::role;
use afterimage_disk::rng::hash;
use afterimage_disk::shard::Shard;

use crate::capture::{CallKind, FileCall};
use crate::omission::NoTarget;

/// The calls that can be made to fail. FUSE learns of `sync` and `sync_file_range` too late.
const FALLIBLE: [CallKind; 13] = [
    CallKind::Sync,
    CallKind::SyncDir,
    CallKind::Write,
    CallKind::Rename,
    CallKind::Read,
    CallKind::Create,
    CallKind::SetLen,
    CallKind::Unlink,
    CallKind::Allocate,
    CallKind::Link,
    CallKind::CreateDir,
    CallKind::RemoveDir,
    CallKind::Symlink,
];

/// Failed syncs of files cause the worst losses, so they get a larger share of a short search.
const SYNCS_PER_TURN: usize = 4;

pub(super) fn can_fail(kind: CallKind) -> bool {
    FALLIBLE.contains(&kind)
}

pub(super) fn is_sync(kind: CallKind) -> bool {
    matches!(kind, CallKind::Sync | CallKind::SyncDir)
}

/// The I/O faults to inject into a program. It is parsed from the text that `--faults` takes: a
/// list of `full`, `eio`, `fsync`, `all`, and single faults as a report names them.
///
/// ```
/// use afterimage_recorder::Faults;
///
/// assert_eq!("full,eio,fsync".parse(), Ok(Faults::all()));
/// assert!("eio@write3:5c01a2f7".parse::<Faults>().is_ok());
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Faults {
    full: bool,
    eio: bool,
    fsync: bool,
    single: Vec<Target>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Effect {
    /// That one call fails.
    Eio,
    /// The disk runs out of blocks at that call.
    Full,
}

/// One fault at one call.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Target {
    pub effect: Effect,
    pub kind: CallKind,
    /// `None`: calls from all sites count.
    pub site: Option<u32>,
    /// From 1.
    pub nth: u64,
}

/// Targets that probably have the same outcome. The path's role tells apart the calls of an
/// interpreter, which may all have one stack.
pub(super) type Site = (Effect, CallKind, Option<u32>, String);

/// A target, as it was seen in the run without a fault.
pub(super) struct Planned {
    pub target: Target,
    /// The same call without its site, for programs whose stacks differ from run to run.
    pub fallback: Option<Target>,
    pub site: Site,
}

pub(super) fn site_of(call: &FileCall) -> Option<u32> {
    call.site.map(|site| (site ^ (site >> 32)) as u32)
}

impl Faults {
    /// A full disk, `EIO` from each call, and failing syncs.
    pub fn all() -> Self {
        Faults {
            full: true,
            eio: true,
            fsync: true,
            single: Vec::new(),
        }
    }

    pub(super) fn fails_reads(&self) -> bool {
        self.eio || self.single.iter().any(|one| one.kind == CallKind::Read)
    }

    /// The kinds of fault that were asked for, and that none of the `targets` has.
    pub(super) fn without_target(&self, targets: &[Planned]) -> Vec<NoTarget> {
        let has = |effect| {
            targets
                .iter()
                .any(|planned| planned.target.effect == effect)
        };
        let kinds = [
            (NoTarget::Full, self.full && !has(Effect::Full)),
            (NoTarget::Eio, self.eio && !has(Effect::Eio)),
            (NoTarget::Sync, self.fsync && !self.eio && !has(Effect::Eio)),
        ];
        let lacking = kinds.into_iter().filter(|(_, is_lacking)| *is_lacking);
        lacking.map(|(kind, _)| kind).collect()
    }

    /// The targets among the calls of a run without faults, the most promising first.
    pub(super) fn targets(&self, calls: &[FileCall]) -> Vec<Planned> {
        let mut sites: BTreeMap<Site, Vec<Planned>> = BTreeMap::new();
        let mut order = Vec::new();
        let mut counts: BTreeMap<(CallKind, Option<u32>), u64> = BTreeMap::new();
        let appends = appends_to_cut_short(calls);
        for (index, call) in calls
            .iter()
            .enumerate()
            .filter(|(_, call)| can_fail(call.kind))
        {
            let mut count = |site| {
                let count = counts.entry((call.kind, site)).or_default();
                *count += 1;
                (site, *count)
            };
            let anywhere = count(None);
            let at_site = site_of(call).map(|site| count(Some(site)));
            let fails = self.eio || self.fsync && is_sync(call.kind);
            let fills = self.full && (call.blocks_added > 0 || appends.contains(&index));
            let effects = [fails.then_some(Effect::Eio), fills.then_some(Effect::Full)];
            for effect in effects.into_iter().flatten() {
                let target = |(site, nth)| Target {
                    effect,
                    kind: call.kind,
                    site,
                    nth,
                };
                let site = (effect, call.kind, site_of(call), role(&call.path));
                if !sites.contains_key(&site) {
                    order.push(site.clone());
                }
                sites.entry(site.clone()).or_default().push(Planned {
                    target: target(at_site.unwrap_or(anywhere)),
                    fallback: at_site.map(|_| target(anywhere)),
                    site,
                });
            }
        }
        let chosen = in_order(order.iter().filter_map(|site| sites.remove(site)));
        let single = self.single.iter().map(|target| Planned {
            target: *target,
            fallback: None,
            site: (target.effect, target.kind, target.site, target.to_string()),
        });
        let is_new = |planned: &Planned| !self.single.contains(&planned.target);
        single.chain(chosen.into_iter().filter(is_new)).collect()
    }
}

/// The indexes of appends that happen to need no block: the first and the last of each site at
/// which a full disk would otherwise cut no write short.
fn appends_to_cut_short(calls: &[FileCall]) -> BTreeSet<usize> {
    let mut appends: BTreeMap<_, [usize; 2]> = BTreeMap::new();
    let (mut cut_short, mut preallocated) = (BTreeSet::new(), BTreeSet::new());
    for (index, call) in calls.iter().enumerate() {
        let site = (site_of(call), role(&call.path));
        match call.kind {
            CallKind::Allocate => drop(preallocated.insert(&call.path)),
            CallKind::Write if call.blocks_added > 0 => {
                cut_short.extend((call.bytes_within(call.blocks_added / 2) > 0).then_some(site));
            }
            CallKind::Write if call.appends_within_block && !preallocated.contains(&call.path) => {
                appends.entry(site).or_insert([index; 2])[1] = index;
            }
            _ => (),
        }
    }
    appends.retain(|site, _| !cut_short.contains(site));
    appends.into_values().flatten().collect()
}

/// The first and the last call of each site, then the second of each, and so on. The kinds of call
/// take turns, so that a short search tries the one rename before the hundredth write. Busy sites
/// come first: they do the acknowledged work, and the others mostly create the files.
fn in_order(sites: impl Iterator<Item = Vec<Planned>>) -> Vec<Planned> {
    let mut turns: BTreeMap<(usize, Effect, CallKind), usize> = BTreeMap::new();
    let mut ranked = Vec::new();
    let mut sites: Vec<_> = sites.collect();
    sites.sort_by_key(|calls| std::cmp::Reverse(calls.len()));
    for calls in sites {
        let last = calls.len() - 1;
        for (index, planned) in calls.into_iter().enumerate() {
            let round = if index == last { 0 } else { index };
            let Target { effect, kind, .. } = planned.target;
            let turn = turns.entry((round, effect, kind)).or_default();
            let per_turn = if kind == CallKind::Sync {
                SYNCS_PER_TURN
            } else {
                1
            };
            let turn = std::mem::replace(turn, *turn + 1) / per_turn;
            let kind_rank = FALLIBLE.iter().position(|other| *other == kind);
            ranked.push(((round, turn, kind_rank), planned));
        }
    }
    ranked.sort_by_key(|(rank, _)| *rank);
    ranked.into_iter().map(|(_, planned)| planned).collect()
}

/// Equal for shards that divide the same targets among them.
pub(super) fn fingerprint(targets: &[Planned]) -> String {
    let hashes = targets.iter().map(|planned| planned.target.hash());
    format!("{:#018x}", hashes.fold(0, u64::wrapping_add))
}

impl Target {
    fn hash(self) -> u64 {
        let text: Vec<u64> = self.to_string().bytes().map(u64::from).collect();
        hash(&text)
    }

    /// By its hash and not its position, because each shard lists the calls of a run of its own.
    pub fn is_in(self, shard: Shard) -> bool {
        shard.has(self.hash() as usize)
    }
}

fn word(kind: CallKind) -> String {
    kind.name().replace(' ', "-")
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let effect = match self.effect {
            Effect::Eio => "eio",
            Effect::Full => "full",
        };
        write!(f, "{effect}@{}{}", word(self.kind), self.nth)?;
        self.site.map_or(Ok(()), |site| write!(f, ":{site:08x}"))
    }
}

/// The name that reports have for a fault. The longer names are shared with the simulators.
fn short_name(name: &str) -> &str {
    match name {
        "full-disk" => "full",
        "io-error" => "eio",
        "sync-error" => "fsync",
        other => other,
    }
}

impl Target {
    fn parse(text: &str) -> Option<Target> {
        let (effect, call) = text.split_once('@')?;
        let (call, site) = match call.split_once(':') {
            Some((call, site)) => (call, Some(u32::from_str_radix(site, 16).ok()?)),
            None => (call, None),
        };
        let (kind, nth) = call.split_at(call.find(|c: char| c.is_ascii_digit())?);
        Some(Target {
            effect: match short_name(effect) {
                "eio" => Effect::Eio,
                "full" => Effect::Full,
                _ => return None,
            },
            kind: FALLIBLE.into_iter().find(|known| word(*known) == kind)?,
            site,
            nth: nth.parse().ok().filter(|nth| *nth > 0)?,
        })
    }
}

impl FromStr for Faults {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let words: Vec<&str> = text.split(',').map(short_name).collect();
        let has = |name| words.contains(&name) || words.contains(&"all");
        let mut single = Vec::new();
        for word in &words {
            if !["full", "eio", "fsync", "all"].contains(word) {
                single.push(Target::parse(word).ok_or_else(|| {
                    format!(
                        "no fault {word:?}: write full-disk, io-error, sync-error or all, or copy \
                         one from a report, as in eio@write3:5c01a2f7"
                    )
                })?);
            }
        }
        single.sort_unstable();
        single.dedup();
        Ok(Faults {
            full: has("full"),
            eio: has("eio"),
            fsync: has("fsync"),
            single,
        })
    }
}

impl fmt::Display for Faults {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kinds = self.kinds().filter(|(_, is_chosen)| *is_chosen);
        let kinds = kinds.map(|(name, _)| name.to_owned());
        let words = kinds.chain(self.single.iter().map(Target::to_string));
        f.write_str(&words.collect::<Vec<_>>().join(","))
    }
}

impl Faults {
    fn kinds(&self) -> impl Iterator<Item = (&'static str, bool)> {
        [
            ("full", self.full),
            ("eio", self.eio),
            ("fsync", self.fsync),
        ]
        .into_iter()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn faults_are_read_as_they_were_written() {
        let mut texts = vec!["full,eio,fsync".to_owned(), "fsync,full@write2".to_owned()];
        texts.extend(FALLIBLE.map(|kind| format!("eio@{}17:00c0ffee", word(kind))));
        for text in texts {
            assert_eq!(text.parse::<Faults>().unwrap().to_string(), text);
        }
        for wrong in [
            "",
            "eio,",
            "rot",
            "eio@write",
            "eio@write0",
            "eio@print1",
            "eio@write1:xyz",
            "fsync@write1",
        ] {
            assert!(wrong.parse::<Faults>().is_err(), "{wrong}");
        }
    }

    #[test]
    fn the_first_and_last_call_of_each_site_come_first() {
        let site = |kind, site, calls| {
            let effect = Effect::Eio;
            let planned = |nth| Planned {
                target: Target {
                    effect,
                    kind,
                    site,
                    nth,
                },
                fallback: None,
                site: (effect, kind, site, String::new()),
            };
            (1..=calls).map(planned).collect()
        };
        let sites = [
            site(CallKind::Write, Some(2), 3),
            site(CallKind::Write, Some(1), 4),
            site(CallKind::Sync, None, 2),
            site(CallKind::Rename, None, 1),
        ];
        let ordered = in_order(sites.into_iter());
        let texts: Vec<_> = ordered.iter().map(|one| one.target.to_string()).collect();
        assert_eq!(
            texts.join(" ").replace("eio@", "").replace("0000000", ""),
            "fsync1 fsync2 write1:1 rename1 write4:1 write1:2 write3:2 write2:1 write2:2 write3:1"
        );
    }
}
