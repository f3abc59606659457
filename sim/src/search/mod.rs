//! A search that learns from its runs. It keeps a plan for each abstract state that was reached, and
//! makes most new plans from those of rarely visited states (as Go-Explore and ModelFuzz do).
//!
//! Plan `n` is made from the results of the runs up to `n - AHEAD`, and of no others. So the plans do
//! not depend on the number of threads, and no thread waits for the end of a batch.

mod corpus;
mod directory;
mod mutate;
pub(crate) mod states;

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};

use serde::{Deserialize, Serialize};

use self::corpus::{Corpus, Entry};
pub use self::directory::CorpusError;
use self::directory::Stored;
pub use self::mutate::near;
use self::states::Reached;
use crate::disk::Profile;
use crate::model::{Plan, SeedRun};
use crate::numbers::{grouped, plural};
use crate::plan::MessageKind;
use crate::plan::generate::Vocabulary;
use crate::rng::{SimRng, hash};
use crate::verdict::Verdict;
use crate::{Fault, protocol};

/// The name of the engine's search, and the end of that of a protocol's.
pub const SEARCH: &str = "search";
/// The most runs that can be under way at once.
const AHEAD: u64 = 64;
/// So many plans are drawn anew. No change of a plan gives it other settings.
const NEW_PERCENT: u64 = 40;

pub struct Search {
    learner: Mutex<Learner>,
    has_planned: Condvar,
}

struct Learner {
    vocabulary: Vocabulary,
    seed: u64,
    corpus: Corpus,
    /// The plans that are made and not taken yet, by their numbers.
    planned: BTreeMap<u64, Plan>,
    next_plan: u64,
    next_result: u64,
    is_closed: bool,
    dir: Option<PathBuf>,
    /// The stored plans, which are the first to run, and their files.
    to_replay: VecDeque<Plan>,
    files: Vec<Option<PathBuf>>,
}

/// How far a search has come. The JSON report of a campaign has these names.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub struct Progress {
    pub runs: u64,
    /// The runs of stored plans.
    pub replayed: u64,
    pub states: u64,
    /// The states that the stored plans did not reach, and those of the last tenth of the other runs.
    pub new_states: u64,
    pub recent_states: u64,
    pub plans: u64,
}

impl fmt::Display for Progress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} in {}",
            plural(self.states, "state"),
            plural(self.runs, "run")
        )?;
        if self.replayed > 0 {
            write!(f, ", {} of them new", grouped(self.new_states))?;
        }
        match self.recent_states {
            _ if self.runs == self.replayed => write!(f, "; only stored plans were run"),
            0 => write!(f, "; the last tenth of the runs found none"),
            count => write!(
                f,
                "; still finding more: {} in the last tenth",
                grouped(count)
            ),
        }
    }
}

impl Search {
    /// The search that a scenario of this program stands for, if it is one.
    pub fn named(scenario: &str, seed: u64, profile: Profile, unbounded: bool) -> Option<Search> {
        let mut vocabulary = match protocol::custom() {
            None => (scenario == SEARCH).then(|| Vocabulary::of_engine(unbounded))?,
            Some(it) => {
                let members = it.members(scenario.strip_suffix(SEARCH)?.strip_suffix('-')?)?;
                Vocabulary::of_protocol((it.name, it.has_leader), members, Fault::DEFAULT, None)
            }
        };
        vocabulary.profile = profile;
        Some(Search::new(vocabulary, seed))
    }

    pub(crate) fn new(vocabulary: Vocabulary, seed: u64) -> Search {
        let learner = Learner {
            vocabulary,
            seed,
            corpus: Corpus::default(),
            planned: BTreeMap::new(),
            next_plan: 0,
            next_result: 0,
            is_closed: false,
            dir: None,
            to_replay: VecDeque::new(),
            files: Vec::new(),
        };
        Search {
            learner: Mutex::new(learner),
            has_planned: Condvar::new(),
        }
    }

    /// The plans in `dir` are run first, and [`Search::save`] writes there. Returns their number.
    pub fn load(&self, dir: &Path) -> Result<u64, CorpusError> {
        let mut learner = self.learner();
        let scenario = learner.vocabulary.scenario();
        let dir = dir.join(&scenario);
        for Stored { plan, own_path } in directory::read(&dir, &scenario)? {
            learner.to_replay.push_back(plan);
            learner.files.push(own_path);
        }
        learner.dir = Some(dir);
        Ok(learner.files.len() as u64)
    }

    /// Does nothing unless [`Search::load`] was called.
    pub fn save(&self) -> Result<(), CorpusError> {
        let learner = self.learner();
        let files = learner.files.iter().take(learner.next_result as usize);
        let replayed = Vec::from_iter(files.flatten().cloned());
        let write = |dir: &PathBuf| directory::write(dir, &learner.corpus.plans(), &replayed);
        learner.dir.as_ref().map_or(Ok(()), write)
    }

    pub fn progress(&self) -> Progress {
        let learner = self.learner();
        let (runs, corpus) = (learner.next_result, &learner.corpus);
        let replayed = runs.min(learner.files.len() as u64);
        Progress {
            runs,
            replayed,
            states: corpus.found_from(0),
            new_states: corpus.found_from(replayed),
            recent_states: corpus.found_from(runs - (runs - replayed).div_ceil(10)),
            plans: corpus.plans().len() as u64,
        }
    }

    /// Waits until the plan can be made. `None` if the search is closed before that.
    pub(crate) fn plan(&self, number: u64) -> Option<Plan> {
        let mut learner = self.learner();
        while learner.next_plan < AHEAD {
            learner.plan_next();
        }
        let must_wait = |it: &mut Learner| it.next_plan <= number && !it.is_closed;
        let learner = self.has_planned.wait_while(learner, must_wait);
        learner
            .unwrap_or_else(PoisonError::into_inner)
            .planned
            .remove(&number)
    }

    /// Takes the runs in the order of their plans.
    pub(crate) fn learn(&self, run: &SeedRun, reached: &Reached) {
        let mut learner = self.learner();
        let number = learner.next_result;
        learner.next_result += 1;
        if run.report.violation.is_none() && run.verdict() != Verdict::Nondeterministic {
            let entry = Entry::new(run.report.resolved.clone());
            learner.corpus.add(number, entry, &reached.states);
        } else if let Some(file) = learner.files.get_mut(number as usize) {
            // It is to fail again until the bug is fixed.
            *file = None;
        }
        let known = &mut learner.vocabulary.messages;
        for name in &reached.messages {
            if !known.iter().any(|kind| kind.name() == *name) {
                known.extend(MessageKind::named(name));
            }
        }
        learner.plan_next();
        self.has_planned.notify_all();
    }

    /// No further result will come.
    pub(crate) fn close(&self) {
        self.learner().is_closed = true;
        self.has_planned.notify_all();
    }

    fn learner(&self) -> MutexGuard<'_, Learner> {
        self.learner.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Learner {
    fn plan_next(&mut self) {
        let seed = hash(&[self.seed, self.next_plan]);
        let plan = self
            .to_replay
            .pop_front()
            .unwrap_or_else(|| self.draw(seed));
        self.planned
            .insert(self.next_plan, self.vocabulary.adapt(plan));
        self.next_plan += 1;
    }

    fn draw(&mut self, seed: u64) -> Plan {
        let (vocabulary, mut rng) = (&self.vocabulary, SimRng::new(seed, "search"));
        let percent = rng.below(100);
        let way = (percent >= NEW_PERCENT).then(|| self.corpus.choose(&mut rng));
        match (way.flatten(), percent) {
            (None, _) => vocabulary.draw_for_search(seed),
            (Some(way), 90..) => mutate::varied(&way, vocabulary, rng),
            (Some(way), 80..) if let Some(other) = self.corpus.choose(&mut rng) => {
                mutate::spliced(&way, &other, vocabulary, rng)
            }
            (Some(way), _) => mutate::extended(&way, vocabulary, rng),
        }
    }
}
