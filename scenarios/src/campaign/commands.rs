//! `afterimage run` and `afterimage cluster`, which turn their arguments into a campaign.

use afterimage_disk::shard::Shard;
use afterimage_engine_sim::scenario::SHARES;
use afterimage_sim::generate::SEARCH;

use super::Campaign;
use super::run::{self, Handling};
use super::turns::Shares;
use crate::cli::{self, ClusterArgs, Consent, RunArgs};
use crate::cluster::{self, DEFAULT_PROFILE};
use crate::destinations;
use crate::error::Error;
use crate::status::Status;
use crate::subject::SCENARIOS;

/// Seeds of each scenario that is named, and the rounds of the default campaign.
const SEEDS_DEFAULT: u64 = 300;
const ROUNDS_DEFAULT: u64 = 50;
/// About half a minute on two cores.
const ROUNDS_OF_A_FIRST_LOOK: u64 = 20;
/// A run of real programs takes seconds.
const SEEDS_OF_PROGRAMS: u64 = 40;
/// A search's runs are short.
const SEEDS_OF_A_SEARCH: u64 = 5000;
/// With `--full`, the runs of the search of a user's protocol for each seed of its other scenarios.
const SHARE_OF_A_SEARCH: u16 = 20;

/// The scenarios, their shares, and the number of rounds if neither seeds nor a time are given.
fn schedule(args: &RunArgs) -> (Vec<&'static str>, Shares, u64) {
    let is_search = |name: &&str| name.ends_with(SEARCH);
    let all = || SCENARIOS.iter().map(|scenario| scenario.name);
    let is_default = args.scenario.is_empty() && args.corpus.is_none() && args.seeds.is_none();
    // A program that tests a user's protocol has other scenarios.
    if (args.full || is_default) && all().any(|name| name == SEARCH) {
        let (scenarios, shares) = SHARES.into_iter().unzip();
        return (scenarios, Shares(shares), ROUNDS_DEFAULT);
    }
    if args.full {
        let usual = cli::scenarios(&[]).into_iter().map(|name| (name, 1));
        let search = all().find(is_search).map(|name| (name, SHARE_OF_A_SEARCH));
        let (scenarios, shares) = usual.chain(search).unzip();
        return (scenarios, Shares(shares), SEEDS_DEFAULT);
    }
    let scenarios = match (&args.scenario[..], &args.corpus) {
        ([], Some(_)) => Vec::from_iter(all().find(is_search)),
        (named, _) => cli::scenarios(named),
    };
    let only_searches = scenarios.iter().all(is_search);
    let rounds = if only_searches {
        SEEDS_OF_A_SEARCH
    } else {
        SEEDS_DEFAULT
    };
    let shares = Shares::equal(scenarios.len());
    (scenarios, shares, rounds)
}

pub fn run(args: &RunArgs) -> Result<Status, Error> {
    let (scenarios, shares, mut default_rounds) = schedule(args);
    let is_first_look = args.is_bare && scenarios.contains(&SEARCH);
    if is_first_look {
        default_rounds = ROUNDS_OF_A_FIRST_LOOK;
    }
    let campaign = Campaign {
        scenarios,
        shares,
        first_seed: args.first_seed.value(),
        rounds: args.seeds.or(args.time.is_none().then_some(default_rounds)),
        time: args.time,
        jobs: cli::jobs(args.jobs),
        profile: args.profile.unwrap_or_default(),
        mutant: args.planted.mutant,
        twice: args.twice,
        unbounded: args.unbounded,
        shard: args.shard.unwrap_or(Shard::ALL),
        cluster: None,
        known: Vec::new(),
    };
    let handling = Handling {
        keeps_going: args.keep_going,
        shrinks: !args.no_shrink,
        prints_stats: args.stats,
        denies_warnings: false,
        is_shard: args.shard.is_some(),
        is_first_look,
        corpus: args.corpus.as_deref(),
        out: &args.out,
        json: &args.json.path,
        junit: &args.junit.path,
    };
    run::run(campaign, &handling)
}

pub fn cluster(args: &ClusterArgs) -> Result<Status, Error> {
    let cluster = cluster::load(&args.file, Consent::Named)?;
    destinations::check_cluster(args, cluster.file.named_paths(&cluster.source.dir))?;
    let campaign = Campaign {
        scenarios: vec![cluster.name],
        shares: Shares::equal(1),
        first_seed: args.first_seed.value(),
        rounds: args
            .seeds
            .or(args.time.is_none().then_some(SEEDS_OF_PROGRAMS)),
        time: args.time,
        jobs: cli::jobs(args.jobs),
        profile: args.profile.unwrap_or(DEFAULT_PROFILE),
        mutant: None,
        twice: args.twice,
        unbounded: false,
        shard: args.shard.unwrap_or(Shard::ALL),
        known: [&cluster.file.known[..], &args.known].concat(),
        cluster: Some(cluster),
    };
    let handling = Handling {
        keeps_going: args.keep_going,
        shrinks: !args.no_shrink,
        prints_stats: args.stats,
        denies_warnings: args.deny_warnings,
        is_shard: args.shard.is_some(),
        is_first_look: false,
        corpus: None,
        out: &args.out,
        json: &args.json.path,
        junit: &args.junit.path,
    };
    run::run(campaign, &handling)
}
