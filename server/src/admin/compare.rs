//! The command `compare`: begins a comparison, and collects each member's verdict.

use std::time::Duration;

use super::overview::Overview;
use crate::compare::rounds::will_hash;
use crate::{Client, ClientConfig, Comparison, Error, Index, Status, Verdict, rt};

const POLL: Duration = Duration::from_millis(100);

pub async fn run(
    mut client: Client,
    config: ClientConfig,
    mut print: impl FnMut(&str) -> Result<(), Error>,
) -> Result<(), Error> {
    let (marker, began) = (client.compare_states().await?, rt::now());
    let is_awaited = |member: &Status| match result(member, marker) {
        Some(comparison) => comparison.verdict == Verdict::Pending,
        None => will_hash(member, marker) && began.elapsed() < config.timeout,
    };
    let answers = loop {
        rt::sleep(POLL).await;
        let answers = Overview::gather(config.clone()).await?.answers;
        if !answers.values().flatten().any(is_awaited) {
            break answers;
        }
    };
    let mut agreeing = 0;
    for (id, answer) in &answers {
        let text = match answer.as_ref().map(|member| result(member, marker)) {
            Ok(Some(Comparison {
                index,
                digest: Some(digest),
                verdict,
                ..
            })) => {
                agreeing += usize::from(*verdict == Verdict::Agreed);
                format!("{digest:032x} after entry {index}, {}", describe(*verdict))
            }
            Ok(_)
                if let Ok(Status {
                    state_alarm: Some(alarm),
                    ..
                }) = answer =>
            {
                format!("not compared: {alarm}")
            }
            Ok(_) => "not compared: it is behind, or `compare_every` is not set".to_owned(),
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

fn describe(verdict: Verdict) -> &'static str {
    match verdict {
        Verdict::Agreed => "like a majority",
        Verdict::Outvoted => "DIFFERS from a majority, and is rebuilt",
        Verdict::Disputed => "DIFFERS from another member, and no majority agrees",
        Verdict::Pending | Verdict::Unconfirmed => "but too few voters have taken part",
    }
}
