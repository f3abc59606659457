//! Turns the arguments of `afterimage run` into a campaign.

use std::path::Path;
use std::sync::Arc;

use afterimage_cluster::__private::{Cluster, KnownText};
use afterimage_disk::shard::Shard;
use afterimage_sim::__private::{FileError, SEARCH, SHARES};
use afterimage_sim::run::SCENARIOS;

use super::turns::Shares;
use super::{Campaign, Searches};
use crate::cli::{self, RunArgs};
use crate::error::Error;

/// Seeds of each scenario that is named, and the rounds of the default campaign.
const SEEDS_DEFAULT: u64 = 300;
const ROUNDS_DEFAULT: u64 = 50;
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

/// The stored plans are run in addition to the campaign's seeds. Returns the files that are skipped.
pub fn load_corpus(
    dir: &Path,
    campaign: &mut Campaign,
    searches: &Searches,
) -> Result<Vec<FileError>, Error> {
    if searches.is_empty() {
        let what = "--corpus needs a search among the scenarios; see `list scenarios`";
        return Err(Error::Other(what.to_owned()));
    }
    let (mut more, mut skipped) = (0, Vec::new());
    for (turn, name) in campaign.scenarios.iter().enumerate() {
        let Some(search) = searches.get(name) else {
            continue;
        };
        let new_plans = campaign
            .total()
            .map(|runs| campaign.runs_in_shard(turn, runs));
        let (stored, others) = search.load(dir, campaign.mutant.map(|it| it.name), new_plans)?;
        skipped.extend(others);
        // A shard's turns repeat after as many rounds as there are shards. It may have none of the search.
        let turns = campaign.runs_in_shard(turn, campaign.shares.round());
        if turns > 0 {
            more = stored
                .div_ceil(turns)
                .saturating_mul(campaign.shard.of)
                .max(more);
        }
    }
    campaign.rounds = campaign.rounds.map(|rounds| rounds.saturating_add(more));
    Ok(skipped)
}

pub fn campaign_of(
    args: &RunArgs,
    cluster: Option<Arc<Cluster>>,
    known: Vec<KnownText>,
) -> Campaign {
    let (scenarios, shares, default_rounds) = match &cluster {
        Some(cluster) => (vec![cluster.name], Shares::equal(1), SEEDS_OF_PROGRAMS),
        None => schedule(args),
    };
    Campaign {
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
        cluster,
        known,
    }
}
