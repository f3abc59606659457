//! What a campaign gains from `search`, `corpus` and `KEEPS_CLIENT_CONTRACT`.
#![allow(clippy::disallowed_methods, reason = "a corpus is real files")]

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use afterimage_sim::member::*;
use afterimage_sim::verdict::{Invariant, Verdict};
use afterimage_sim::{Campaign, Fault};

use super::primary_backup::{Message, NEVER_SYNCS, Replica};

const IGNORES: &str = "ignores";
const REFUSES: &str = "refuses";
const COUNTS: &str = "counts";
/// A plan that is drawn has at most 15 faults.
const STARTS_MAX: usize = 17;

/// [`Replica`] with more bugs. It counts its starts on its disk.
struct Wrapped<const IS_EXACT: bool> {
    inner: Replica,
    start: Start,
    starts: usize,
}

impl<const IS_EXACT: bool> Member for Wrapped<IS_EXACT> {
    const NAME: &'static str = "pair";
    type Message = Message;
    const KEEPS_CLIENT_CONTRACT: bool = IS_EXACT;
    const MUTANTS: &'static [MutantInfo] = &[
        MutantInfo::of_member(IGNORES, "a backup does not answer a client"),
        MutantInfo::of_member(REFUSES, "the primary refuses a put, and applies it"),
        MutantInfo::of_member(COUNTS, "it panics after many starts"),
    ];

    async fn open(start: Start) -> Result<Self, Error> {
        let (mut journal, starts) = Journal::<u8>::open(&start.host.fs, "/starts")?;
        journal.append(&0)?;
        journal.sync()?;
        let starts = starts.len() + 1;
        assert!(starts < STARTS_MAX || !start.has(COUNTS), "too many starts");
        let inner = Replica::open(start.clone()).await?;
        Ok(Wrapped {
            inner,
            start,
            starts,
        })
    }

    fn handle(&mut self, input: Input<Message>, out: &mut Out<Message>) -> Result<(), Error> {
        match &input {
            Input::Request(_) if self.start.has(IGNORES) && !self.status().leader => return Ok(()),
            Input::Request(request) if self.start.has(REFUSES) => out.refuse(request, None),
            _ => {}
        }
        self.inner.handle(input, out)
    }

    fn status(&self) -> Status {
        self.inner.status()
    }

    fn digest(&self) -> u64 {
        self.inner.digest()
    }

    fn fingerprint(&self) -> u64 {
        self.starts as u64
    }
}

fn plans(corpus: &Path) -> BTreeSet<String> {
    let files = fs::read_dir(corpus.join("pair-2")).unwrap();
    files
        .map(|file| fs::read_to_string(file.unwrap().path()).unwrap())
        .collect()
}

#[test]
fn the_contract_is_checked_for_a_member_that_promises_it() {
    let plan =
        "plan 1\nscenario pair-3\ncluster duration_ms=500 converge_ms=3000\nworkload clients=6\n";
    Campaign::new().replay::<Wrapped<true>>(plan).assert();
    for (bug, rule, what) in [
        (
            IGNORES,
            Invariant::Converges,
            "has taken and never answered",
        ),
        (
            REFUSES,
            Invariant::Linearizable,
            "has taken effect, although it was refused",
        ),
    ] {
        let campaign = Campaign::new().mutant(bug);
        campaign.replay::<Wrapped<false>>(plan).assert();
        let failure = campaign.replay::<Wrapped<true>>(plan).failure.expect(bug);
        assert_eq!(failure.verdict, Verdict::Fail(rule));
        assert!(failure.what.contains(what), "{failure}");
    }
}

#[test]
fn a_search_reaches_what_no_drawn_plan_does_and_its_failure_replays() {
    let campaign = Campaign::new()
        .members(2)
        .faults([Fault::Kill])
        .mutant(COUNTS)
        .search();
    let failure = campaign
        .run::<Wrapped<false>>()
        .failure
        .expect("it gets there");
    assert!(failure.what.contains("too many starts"), "{failure}");
    let again = campaign.replay::<Wrapped<false>>(&failure.plan.to_string());
    assert_eq!(
        again.failure.map(|again| again.verdict),
        Some(failure.verdict)
    );
}

#[test]
fn a_search_is_the_same_with_any_number_of_jobs_and_has_only_the_chosen_faults() {
    let corpora = [1, 5].map(|jobs| {
        let dir = tempfile::tempdir().unwrap();
        let campaign = Campaign::new()
            .members(2)
            .faults([Fault::Kill, Fault::Messages]);
        campaign
            .seeds(120)
            .jobs(jobs)
            .corpus(dir.path())
            .run::<Replica>()
            .assert();
        plans(dir.path())
    });
    assert_eq!(corpora[0], corpora[1]);
    let steps = corpora[0].iter().flat_map(|plan| plan.lines());
    let names = steps
        .filter(|line| line.contains(" @"))
        .filter_map(|line| line.split(' ').nth(2));
    assert_eq!(
        BTreeSet::from_iter(names),
        BTreeSet::from(["await", "heal", "hold", "kill"])
    );
}

#[test]
fn a_failing_search_leaves_its_corpus_as_it_was() {
    let dir = tempfile::tempdir().unwrap();
    let campaign = Campaign::new()
        .members(2)
        .faults([Fault::PowerCut])
        .corpus(dir.path());
    campaign.clone().seeds(20).run::<Replica>().assert();
    let before = plans(dir.path());
    assert!(
        campaign
            .mutant(NEVER_SYNCS)
            .run::<Replica>()
            .failure
            .is_some()
    );
    assert_eq!(plans(dir.path()), before);
}
