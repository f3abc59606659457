//! The command `compare`: begins a comparison, and collects each member's verdict.

use std::time::Duration;

use super::overview::Overview;
use crate::compare::rounds::{waits_for_dispute, will_reach};
use crate::{Client, ClientConfig, Comparison, Error, Index, Status, Verdict, rt};

const POLL: Duration = Duration::from_millis(100);

pub async fn run(
    mut client: Client,
    config: ClientConfig,
    mut print: impl FnMut(&str) -> Result<(), Error>,
) -> Result<(), Error> {
    let (marker, began) = (client.compare_states().await?, rt::now());
    let is_awaited = |member: &Status, all: &[&Status]| match result(member, marker) {
        Some(own) if own.verdict == Verdict::Pending => true,
        _ if began.elapsed() >= config.timeout => false,
        // The member will hear the digests that have settled the comparison for another.
        Some(own) => {
            !own.verdict.is_final()
                && all.iter().flat_map(|it| &it.comparisons).any(|it| {
                    (it.index, it.state_version) == (own.index, own.state_version)
                        && it.verdict.is_final()
                })
        }
        None => will_reach(member, marker, all),
    };
    let answers = loop {
        rt::sleep(POLL).await;
        let answers = Overview::gather(config.clone()).await?.answers;
        let all = Vec::from_iter(answers.values().flatten());
        if !all.iter().any(|member| is_awaited(member, &all)) {
            break answers;
        }
    };
    let all = Vec::from_iter(answers.values().flatten());
    let mut agreeing = 0;
    for (id, answer) in &answers {
        let text = match answer {
            Ok(member)
                if let Some(Comparison {
                    index,
                    digest: Some(digest),
                    verdict,
                    ..
                }) = result(member, marker) =>
            {
                agreeing += usize::from(*verdict == Verdict::Agreed);
                let mut digests = all.iter().filter_map(|it| result(it, marker)?.digest);
                let verdict = describe(*verdict, digests.all(|it| it == *digest));
                format!("{digest:032x} after entry {index}, {verdict}")
            }
            Ok(member) => format!("not compared: {}", why_absent(member, marker, &all)),
            Err(error) => format!("not compared: {error}"),
        };
        print(&format!("node {id}: {text}"))?;
    }
    if agreeing < answers.len() {
        let all = answers.len();
        return Err(Error::Unavailable(format!(
            "{agreeing} of {all} members are known to agree with a majority"
        )));
    }
    Ok(())
}

/// A later marker may have taken the place of this one at some members.
fn result(member: &Status, marker: Index) -> Option<&Comparison> {
    let since = || member.comparisons.iter().filter(|it| it.index >= marker);
    since()
        .find(|it| it.verdict.is_final())
        .or(since().next_back())
}

fn why_absent(member: &Status, marker: Index, all: &[&Status]) -> String {
    match member.state_alarm.as_ref().or(member.stuck.as_ref()) {
        _ if waits_for_dispute(member, all) => {
            "it needs a snapshot, and gets none during a dispute".to_owned()
        }
        Some(problem) => problem.clone(),
        None if member.applied_index < marker => format!(
            "it has applied {} of {marker} entries",
            member.applied_index
        ),
        None => {
            "`compare_every` is not set, or a restart or a snapshot has come between".to_owned()
        }
    }
}

fn describe(verdict: Verdict, are_equal: bool) -> &'static str {
    match verdict {
        Verdict::Agreed => "like a majority",
        Verdict::Outvoted => "DIFFERS from a majority, and is rebuilt",
        Verdict::Disputed if are_equal => "but too few voters have taken part to end a dispute",
        Verdict::Disputed => "DIFFERS from another member, and no majority agrees",
        Verdict::Pending | Verdict::Unconfirmed => "but too few voters have taken part",
    }
}
