//! Gives the searches of a campaign the plans of `--corpus`.

use std::path::Path;

use afterimage_sim::user_files::FileError;

use super::{Campaign, Searches};
use crate::error::Error;

/// The stored plans are run in addition to the campaign's seeds. Returns the files that are skipped.
pub fn load(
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
