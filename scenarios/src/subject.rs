//! What this program simulates: the engine, or the protocol of [`main_of`](crate::main_of). All names
//! of scenarios and seeded bugs are those of that subject, from the parsing of the arguments on.

use std::sync::{Arc, LazyLock, OnceLock};

use afterimage_cluster::{Cluster, Programs};
use afterimage_engine_sim::EngineSubject;
use afterimage_engine_sim::mutants::{IMPOSSIBLE, Impossible};
use afterimage_sim::execute::{Runner, Subject};
use afterimage_sim::generate::{Scenario, UnknownScenario};
use afterimage_sim::mutants::MutantInfo;
use afterimage_sim::plan::seed_file::SeedFileError;
use afterimage_sim::plan::{Plan, SeedFile};

static SUBJECT: OnceLock<Arc<dyn Subject>> = OnceLock::new();

pub static SCENARIOS: LazyLock<Vec<Scenario>> = LazyLock::new(|| get().scenarios());

pub fn set(subject: impl Subject) {
    let is_first = SUBJECT.set(Arc::new(subject)).is_ok();
    assert!(is_first, "a program is about one protocol");
}

fn shared() -> &'static Arc<dyn Subject> {
    SUBJECT.get_or_init(|| Arc::new(EngineSubject))
}

pub fn get() -> &'static dyn Subject {
    &**shared()
}

pub fn runner(mutant: Option<&'static MutantInfo>) -> Runner {
    Runner::new(shared().clone(), mutant)
}

/// If there is a `cluster`, its programs take the place of the protocol, with these `settings`.
pub fn runner_for(
    cluster: Option<&Arc<Cluster>>,
    mutant: Option<&'static MutantInfo>,
    settings: impl FnOnce(Programs) -> Programs,
) -> Runner {
    match cluster {
        Some(cluster) => Runner::new(Arc::new(settings(Programs::of(cluster))), mutant),
        None => runner(mutant),
    }
}

/// Whether this program can run plans of the scenario, which may belong to another protocol.
pub fn is_known(scenario: &str) -> bool {
    get().runs_plans_of(scenario)
}

pub fn plan_of_seed(scenario: &str, seed: u64, unbounded: bool) -> Result<Plan, UnknownScenario> {
    get().plan_of_seed(scenario, seed, unbounded)
}

pub fn read_seed_file(text: &str) -> Result<SeedFile, SeedFileError> {
    SeedFile::read(text, get().protocol_name(), get().seeded_bugs())
}

pub fn untested() -> Option<&'static str> {
    get().untested()
}

/// All bugs that can be seeded.
pub fn catalogue() -> impl Iterator<Item = &'static MutantInfo> + Clone {
    get().seeded_bugs().iter()
}

/// The seeded bug with this name.
pub fn find(name: &str) -> Option<&'static MutantInfo> {
    catalogue().find(|bug| bug.name == name)
}

/// The known bugs that can't be seeded.
pub fn impossible() -> &'static [Impossible] {
    if get().protocol_name().is_some() {
        &[]
    } else {
        IMPOSSIBLE
    }
}
