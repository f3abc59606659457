//! Checks the clients' history against its model, at the end of a run.

use afterimage_history::__private::{CollectionVerdict, Operations};
use afterimage_history::{Judgement, Semantics, check_with};
use afterimage_sim::__private::{Finding, RuleId};
use afterimage_sim::verdict::Invariant;

use crate::model::{Conflict, excerpt};

const DETAIL_CHARS_MAX: usize = 600;

/// The error says why the history decides nothing.
pub(crate) fn check(
    operations: Operations,
    lines: usize,
) -> Result<Option<(Finding, Conflict)>, String> {
    let mut anomaly = None;
    let (rule, detail, mut ends) = match operations {
        Operations::Linear(reader) => match check_with(&reader.finish(lines), &Semantics::jepsen())
        {
            Judgement::Linearizable => return Ok(None),
            Judgement::Undecided { configurations } => {
                return Err(format!(
                    "linearizability is undecided after {configurations} configurations; write unique \
                     values, use more keys, or report `fail` for a request that was never sent"
                ));
            }
            Judgement::Fails(found) => {
                let ends = found.stuck.iter().filter_map(|it| Some(it.ended?.0));
                (
                    Invariant::Linearizable.into(),
                    found.to_string(),
                    ends.collect(),
                )
            }
        },
        Operations::Collection(history) => {
            let found = history.with_marked_reads_only().check();
            match &found.verdict {
                CollectionVerdict::Intact => return Ok(None),
                CollectionVerdict::Inconclusive(_) => return Err(found.to_string()),
                CollectionVerdict::Unexpected(elements) => (
                    RuleId::ElementsAdded,
                    found.to_string(),
                    vec![elements[0].0],
                ),
                CollectionVerdict::Lost { elements, read, .. } => (
                    RuleId::ElementsKept,
                    found.to_string(),
                    vec![elements[0].0, elements[elements.len() - 1].0, *read],
                ),
            }
        }
        Operations::Transactions(history, level) => {
            let verdict = history.check(level);
            let Some(found) = verdict.most_serious() else {
                return (verdict.why_inconclusive()).map_or(Ok(None), |why| Err(why.to_owned()));
            };
            let transactions = found.transactions.iter();
            let ends = transactions.filter_map(|transaction| transaction.ended);
            anomaly = Some((level, found.clone()));
            (RuleId::Isolated, found.to_string(), ends.collect())
        }
    };
    ends.sort_unstable();
    ends.dedup();
    Ok(Some((
        Finding::new(rule, excerpt(&detail, DETAIL_CHARS_MAX)),
        Conflict { ends, anomaly },
    )))
}
