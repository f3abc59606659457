//! A search that learns from its runs. It keeps a plan for each abstract state that was reached, and
//! makes most new plans from those of rarely visited states (as Go-Explore and ModelFuzz do).
//!
//! Plan `n` is made from the results of the runs up to `n - AHEAD`, and of no others. So the plans do
//! not depend on the number of threads, and no thread waits for the end of a batch.

mod corpus;
mod directory;
mod mutate;

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};

use serde::{Deserialize, Serialize};

use self::corpus::{Corpus, Entry};
use self::directory::{Directory, Role, Stored};
pub use self::mutate::{near, restarted, sort_steps};
use crate::disk::Profile;
use crate::execute::SeedRun;
use crate::execute::Subject;
use crate::generate::Vocabulary;
use crate::model::Plan;
use crate::model::plan::MessageKind;
use crate::model::user_files::FileError;
use crate::model::verdict::Verdict;
use crate::numbers::{grouped, plural};
use crate::rng::{SimRng, hash};

/// The most runs that can be under way at once.
const AHEAD: u64 = 64;
/// So many plans are drawn anew. No change of a plan gives it other settings.
const NEW_PERCENT: u64 = 40;
/// Of those, one in so many is made from a scripted scenario or a regression test.
const START_EVERY: u64 = 10;
/// The share of the runs that may leave the fault model on purpose, to test forked histories.
const FORKS_PERCENT: u64 = 2;

pub struct Search {
    learner: Mutex<Learner>,
    has_planned: Condvar,
}

struct Learner {
    vocabulary: Vocabulary,
    seed: u64,
    corpus: Corpus,
    /// Plans that are known to reach a rare situation. Each takes its turn.
    starts: VecDeque<Plan>,
    /// The plans that are made and not taken yet, by their numbers.
    planned: BTreeMap<u64, Plan>,
    next_plan: u64,
    runs: u64,
    is_closed: bool,
    dir: Option<Directory>,
    to_replay: VecDeque<Stored>,
    /// So many new plans take turns with the stored ones, which could otherwise use up a time limit.
    new_between: u64,
    /// The stored plans that are under way, by the numbers of their runs.
    roles: BTreeMap<u64, Role>,
    replayed: u64,
    /// The files that may be removed if their plans are no longer needed.
    passed: Vec<PathBuf>,
}

/// How far a search has come. The JSON report of a campaign has these names.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub struct SearchProgress {
    pub runs: u64,
    /// The runs of stored plans.
    pub replayed: u64,
    /// The stored plans for which the campaign ended too early.
    #[serde(default)]
    pub not_replayed: u64,
    pub states: u64,
    /// The states that the stored plans did not reach, and those of the last tenth of the other runs.
    pub new_states: u64,
    pub recent_states: u64,
    pub plans: u64,
}

impl SearchProgress {
    /// How much of the corpus was run, if there is one.
    pub fn of_corpus(&self) -> Option<String> {
        let stored = plural(self.replayed + self.not_replayed, "stored plan");
        match (self.replayed, self.not_replayed) {
            (0, 0) => None,
            (_, 0) => Some(format!("ran {stored}")),
            (ran, _) => Some(format!(
                "ran {} of {stored}; another first seed begins with others",
                grouped(ran)
            )),
        }
    }
}

impl fmt::Display for SearchProgress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.runs == 0 {
            return write!(f, "the campaign ended before its first run");
        }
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
    /// The search that a scenario of the subject stands for, if it is one.
    pub fn named(
        subject: &dyn Subject,
        scenario: &str,
        seed: u64,
        profile: Profile,
        unbounded: bool,
    ) -> Option<Search> {
        let mut vocabulary = subject.vocabulary(scenario, unbounded)?;
        vocabulary.profile = profile;
        Some(Search::new(vocabulary, seed))
    }

    pub fn new(vocabulary: Vocabulary, seed: u64) -> Search {
        let learner = Learner {
            vocabulary,
            seed,
            corpus: Corpus::default(),
            starts: VecDeque::new(),
            planned: BTreeMap::new(),
            next_plan: 0,
            runs: 0,
            is_closed: false,
            dir: None,
            to_replay: VecDeque::new(),
            new_between: 0,
            roles: BTreeMap::new(),
            replayed: 0,
            passed: Vec::new(),
        };
        Search {
            learner: Mutex::new(learner),
            has_planned: Condvar::new(),
        }
    }

    /// Lets the search also start from the plans that its subject makes of these regression tests.
    pub fn start_from(&self, mut regressions: impl Iterator<Item = Plan>) {
        let mut learner = self.learner();
        let mut starts = learner.vocabulary.dialect.starts(&mut regressions);
        SimRng::new(learner.seed, "search/starts").shuffle(&mut starts);
        learner.starts = starts.into();
    }

    /// The plans in `dir` are run in addition to `new_plans` others, and [`Search::save`] writes there.
    /// Returns their number, and the files that are skipped.
    pub fn load(
        &self,
        dir: &Path,
        mutant: Option<&str>,
        new_plans: Option<u64>,
    ) -> Result<(u64, Vec<FileError>), FileError> {
        let mut learner = self.learner();
        let mut options = learner.vocabulary.options();
        options.extend(
            mutant.map(|name| format!("mutant={}", name.replace(char::is_whitespace, "-"))),
        );
        let dir = Directory::new(
            dir,
            &*learner.vocabulary.dialect,
            options.into_iter().collect(),
        );
        let (stored, skipped) = dir.read(learner.seed)?;
        learner.to_replay = stored.into();
        learner.new_between = new_plans.unwrap_or(u64::MAX);
        learner.dir = Some(dir);
        Ok((learner.to_replay.len() as u64, skipped))
    }

    /// Does nothing unless [`Search::load`] was called.
    pub fn save(&self) -> Result<(), FileError> {
        let learner = self.learner();
        let write = |dir: &Directory| dir.write(&learner.corpus.plans(), &learner.passed);
        learner.dir.as_ref().map_or(Ok(()), write)
    }

    pub fn progress(&self) -> SearchProgress {
        let learner = self.learner();
        let (runs, corpus) = (learner.runs, &learner.corpus);
        let new_runs = runs - learner.replayed;
        SearchProgress {
            runs,
            replayed: learner.replayed,
            not_replayed: (learner.to_replay.len() + learner.roles.len()) as u64,
            states: corpus.states(),
            new_states: corpus.found_from(0),
            recent_states: corpus.found_from(new_runs - new_runs.div_ceil(10)),
            plans: corpus.plans().len() as u64,
        }
    }

    /// Waits until the plan can be made. `None` if the search is closed before that.
    pub fn plan(&self, number: u64) -> Option<Plan> {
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
    pub fn learn(&self, number: u64, run: &SeedRun) {
        let (mut learner, reached) = (self.learner(), &run.report.reached);
        let role = learner.roles.remove(&number);
        let new_run = role.is_none().then(|| learner.runs - learner.replayed);
        learner.runs += 1;
        learner.replayed += u64::from(role.is_some());
        // The file of a plan that fails stays, to fail again until the bug is fixed.
        if run.report.violation.is_none()
            && run.report.refusal.is_none()
            && run.verdict() != Verdict::Nondeterministic
            && role.as_ref().is_none_or(|role| role.is_parent)
        {
            let entry = Entry::new(run.report.resolved.clone());
            learner.corpus.add(new_run, entry, &reached.states);
            learner.passed.extend(role.and_then(|role| role.removable));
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
        let is_new = self.next_plan % 2 == 1 && self.next_plan / 2 < self.new_between;
        let plan = match self.to_replay.pop_front_if(|_| !is_new) {
            Some(Stored { plan, role }) => {
                self.roles.insert(self.next_plan, role);
                plan
            }
            None => self.draw(seed),
        };
        self.planned
            .insert(self.next_plan, self.vocabulary.adapt(plan));
        self.next_plan += 1;
    }

    fn draw(&mut self, seed: u64) -> Plan {
        let (vocabulary, mut rng) = (&self.vocabulary, SimRng::new(seed, "search"));
        let percent = rng.below(100);
        let way = (percent >= NEW_PERCENT).then(|| self.corpus.choose(&mut rng));
        match (way.flatten(), percent) {
            (None, ..FORKS_PERCENT)
                if let Some(plan) = vocabulary.dialect.draw_fork(vocabulary, seed) =>
            {
                plan
            }
            (None, _) if !self.starts.is_empty() && rng.below(START_EVERY) == 0 => {
                self.starts.rotate_left(1);
                restarted(&self.starts[0], rng)
            }
            (None, _) => vocabulary.dialect.draw(vocabulary, seed),
            (Some(way), 90..) => mutate::varied(&way, vocabulary, rng),
            (Some(way), 80..) if let Some(other) = self.corpus.choose(&mut rng) => {
                mutate::spliced(&way, &other, vocabulary, rng)
            }
            (Some(way), 55..) if way.is_to_a_branch => mutate::followed_up(&way, vocabulary, rng),
            (Some(way), _) => mutate::extended(&way, vocabulary, rng),
        }
    }
}
