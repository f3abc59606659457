//! The edit must keep what a program does, and change only how it gets there.

use super::*;
use crate::disk::{Kind, Profile, SimFs};
use crate::explain::{CrashChecker, Options, explain};
use crate::recording::{Existing, Node, finished};
use crate::rng::SimRng;

type Files = BTreeMap<String, Kind>;

const PATHS: [&str; 2] = ["a", "b"];

/// One letter for each step on a path.
fn program(steps: impl IntoIterator<Item = (char, usize)>) -> Recording {
    let mut recording = Recording::default();
    recording.data.extend(1..=255);
    for (id, path) in (0..).zip(PATHS) {
        let (file, len, extents) = (FileId(id), 8, vec![(0, 240..248)]);
        let (path, node, mode) = (path.to_owned(), Node::File { file, len, extents }, 0o600);
        recording.before.push(Existing { path, mode, node });
    }
    for (at, (step, path)) in steps.into_iter().enumerate() {
        let (other, path) = (PATHS[1 - path].to_owned(), PATHS[path].to_owned());
        let write = |file, offset| Op::Write {
            file,
            offset,
            data: at..at + 8,
            by: By::Call,
        };
        let op = match (step, FileNames::at(&recording, at).get(&path)) {
            ('p', _) => Op::Print {
                line: String::new(),
            },
            (_, None) => Op::Create {
                path,
                file: recording.next_file(),
                mode: 0o600,
            },
            ('t', Some(file)) => Op::SetLen { file, len: 0 },
            ('8', Some(file)) => Op::SetLen { file, len: 8 },
            ('w', Some(file)) => write(file, 0),
            ('x', Some(file)) => write(file, 8),
            ('s', Some(file)) => Op::Sync {
                file,
                data_only: false,
            },
            ('d', _) => Op::Unlink { path },
            ('b', _) => Op::Rename {
                to: format!("{path}~"),
                from: path,
            },
            ('r', _) => Op::Rename {
                from: path,
                to: other,
            },
            _ => Op::Mode { path, mode: 0o640 },
        };
        recording.events.push(Event {
            op,
            stack: None,
            process: None,
            continues: false,
        });
    }
    recording
}

fn edited(recording: &Recording) -> Recording {
    let mut all = Rewrites::of(recording).all;
    all.retain(|rewrite| rewrite.has_data);
    replaced(recording, &Rewrites::new(all), recording.events.len()).recording
}

fn files(disk: &SimFs) -> Files {
    disk.entries()
        .into_iter()
        .map(|it| (it.path, it.kind))
        .collect()
}

fn files_after(recording: &Recording, events: usize) -> Files {
    files(&finished(&recording.until(events), Profile::XFS).unwrap())
}

#[test]
fn any_program_ends_with_the_same_files() {
    let mut changed = 0;
    for seed in 0..1500 {
        let mut rng = SimRng::new(seed, "steps");
        let step = |_| {
            (
                b"ptt8wwwxsdbrm"[rng.below(13) as usize] as char,
                rng.below(2) as usize,
            )
        };
        let steps = Vec::from_iter((0..10).map(step));
        let original = program(steps.clone());
        let both = [edited(&original), original];
        changed += usize::from(both[0] != both[1]);
        let [a, b] = both.map(|it| finished(&it, Profile::XFS).map(|disk| files(&disk)).ok());
        assert_eq!(a, b, "{steps:?}");
    }
    assert!(changed > 1000, "{changed}");
}

/// The versions of `a` at the start and at each acknowledgement.
struct Versions(Vec<Kind>);

impl CrashChecker for Versions {
    fn check(&self, disk: &SimFs, acknowledged: usize) -> Result<(), String> {
        let found = files(disk)
            .remove("a")
            .filter(|it| self.0[acknowledged..].contains(it));
        found.map(drop).ok_or_else(String::new)
    }
}

#[test]
fn each_kind_of_rewrite_becomes_atomic_and_durable_on_any_filesystem() {
    let kinds = ["twxp", "twmxsp", "wxp", "ws8p", "dcwxp", "bcwp"];
    for steps in kinds.iter().flat_map(|a| kinds.map(|b| [a, b].concat())) {
        let original = program(steps.chars().map(|step| (step, 0)));
        let acks = steps.match_indices('p').map(|(at, _)| at);
        let versions = [0]
            .into_iter()
            .chain(acks)
            .map(|at| files_after(&original, at)["a"].clone());
        let options = Options {
            profile: Profile::POSIX_WORST,
            ..Options::default()
        };
        let check = Versions(versions.collect());
        let passes = |it: &Recording| explain(it, options, &check).unwrap().findings.is_empty();
        assert!(passes(&edited(&original)), "{steps}");
        assert!(steps == "ws8pws8p" || !passes(&original), "{steps}");
    }
}
