//! Checks the clients' history against its model, at the end of a run and during it.

use afterimage_history::{
    AnomalyKind, CollectionHistory, CollectionVerdict, History, Isolation, Judgement, LogFlaw,
    LogHistory, Operations, Semantics, TransactionHistory, check_with,
};
use afterimage_sim::report::Finding;
use afterimage_sim::verdict::{Invariant, RuleId};

use super::wrong_read::{self, Answerers};
use crate::model::{Conflict, Headline, ProgramFinding, excerpt};

const DETAIL_CHARS_MAX: usize = 600;

/// What the history shows.
struct Violation {
    rule: RuleId,
    headline: Headline,
    detail: String,
    conflict: Conflict,
}

/// The error says why the history decides nothing.
pub(crate) fn check(
    operations: Operations,
    lines: usize,
    answerers: &Answerers,
    copies_may_lag: bool,
) -> Result<Option<(ProgramFinding, Conflict)>, String> {
    let violation = match operations {
        Operations::Linear(reader) => check_registers(&reader.finish(lines), answerers)?,
        Operations::Collection(history) => check_collection(history, copies_may_lag)?,
        Operations::Log(history) => check_log(&history, copies_may_lag)?,
        Operations::Transactions(history, level) => check_transactions(&history, level)?,
    };
    Ok(violation.map(|mut violation| {
        violation.conflict.ends.sort_unstable();
        violation.conflict.ends.dedup();
        let detail = excerpt(&violation.detail, DETAIL_CHARS_MAX);
        let mut finding = ProgramFinding::new(Finding::new(violation.rule, detail), None);
        finding.headline = violation.headline;
        (finding, violation.conflict)
    }))
}

/// Whether no further operation can make the history right. `None` if that is too costly to decide.
pub(crate) fn is_wrong_so_far(operations: &Operations, lines: usize) -> Option<bool> {
    match operations {
        Operations::Linear(reader) => {
            match check_with(&reader.so_far(lines), &Semantics::jepsen()) {
                Judgement::Linearizable => Some(false),
                Judgement::Undecided { .. } => None,
                Judgement::Fails(_) => Some(true),
            }
        }
        // Only the final reads show what a collection has lost.
        Operations::Collection(_) => None,
        Operations::Log(history) => {
            let awaits_other_reads = |flaw| matches!(flaw, LogFlaw::Lost | LogFlaw::Behind);
            let findings = history.check().findings;
            Some(findings.iter().any(|it| !awaits_other_reads(it.flaw)))
        }
        Operations::Transactions(history, level) => {
            Some(history.check(*level).most_serious().is_some())
        }
    }
}

fn conflict(ends: impl IntoIterator<Item = usize>) -> Conflict {
    Conflict {
        ends: Vec::from_iter(ends),
        anomaly: None,
    }
}

fn check_registers(history: &History, answerers: &Answerers) -> Result<Option<Violation>, String> {
    match check_with(history, &Semantics::jepsen()) {
        Judgement::Linearizable => Ok(None),
        Judgement::Undecided { configurations } => Err(format!(
            "linearizability is undecided after {configurations} configurations; write unique \
             values, use more keys, or report `fail` for a request that was never sent"
        )),
        Judgement::Fails(found) => Ok(Some(Violation {
            rule: Invariant::Linearizable.into(),
            headline: wrong_read::headline(history, &found.last, answerers),
            detail: found.to_string(),
            conflict: conflict(found.stuck.iter().filter_map(|it| Some(it.ended?.0))),
        })),
    }
}

fn check_collection(
    history: CollectionHistory,
    copies_may_lag: bool,
) -> Result<Option<Violation>, String> {
    let history = history.with_marked_reads_only();
    let mut found = history.check();
    let mut is_held_elsewhere = false;
    if matches!(found.verdict, CollectionVerdict::Lost { .. }) {
        let of_all_copies = history.with_merged_final_reads().check();
        match of_all_copies.verdict {
            CollectionVerdict::Intact => is_held_elsewhere = true,
            CollectionVerdict::Lost { .. } => found = of_all_copies,
            _ => {}
        }
    }
    let (rule, headline, ends) = match &found.verdict {
        CollectionVerdict::Intact => return Ok(None),
        CollectionVerdict::Inconclusive(_) => return Err(found.to_string()),
        CollectionVerdict::Unexpected(elements) => (
            RuleId::ElementsAdded,
            Headline::UnwrittenData,
            vec![elements[0].0],
        ),
        CollectionVerdict::Lost {
            elements,
            read,
            unacknowledged,
            ..
        } => {
            let (rule, headline) = match is_held_elsewhere {
                true if copies_may_lag => (RuleId::CopiesAgree, Headline::CopiesDiffer),
                true => (RuleId::ElementsKept, Headline::StaleCopy),
                false if *unacknowledged == elements.len() => {
                    (RuleId::ElementsKept, Headline::ReadDataGone)
                }
                false => (RuleId::ElementsKept, Headline::WriteGone),
            };
            let ends = vec![elements[0].0, elements[elements.len() - 1].0, *read];
            (rule, headline, ends)
        }
    };
    Ok(Some(Violation {
        rule,
        headline,
        detail: found.to_string(),
        conflict: conflict(ends),
    }))
}

fn check_log(history: &LogHistory, copies_may_lag: bool) -> Result<Option<Violation>, String> {
    let verdict = history.check();
    let Some(found) = verdict.findings.first() else {
        return (verdict.why_inconclusive).map_or(Ok(None), |why| Err(why.to_owned()));
    };
    let (rule, headline) = match found.flaw {
        LogFlaw::Lost => (RuleId::ElementsKept, Headline::EntryGone),
        LogFlaw::Unexpected => (RuleId::ElementsAdded, Headline::UnwrittenData),
        LogFlaw::Diverged => (RuleId::OneLog, Headline::LogsDiverge),
        LogFlaw::Duplicated => (RuleId::OneLog, Headline::EntryTwice),
        LogFlaw::Reordered => (RuleId::OneLog, Headline::EntriesReordered),
        LogFlaw::Skipped => (RuleId::OneLog, Headline::EntrySkipped),
        LogFlaw::Behind if copies_may_lag => (RuleId::CopiesAgree, Headline::CopiesDiffer),
        LogFlaw::Behind => (RuleId::ElementsKept, Headline::StaleCopy),
    };
    Ok(Some(Violation {
        rule,
        headline,
        detail: found.text.clone(),
        conflict: conflict(found.lines.iter().copied()),
    }))
}

fn check_transactions(
    history: &TransactionHistory,
    level: Isolation,
) -> Result<Option<Violation>, String> {
    let verdict = history.check(level);
    let Some(found) = verdict.most_serious() else {
        return (verdict.why_inconclusive()).map_or(Ok(None), |why| Err(why.to_owned()));
    };
    let transactions = found.transactions.iter();
    Ok(Some(Violation {
        rule: RuleId::Isolated,
        headline: match found.kind {
            AnomalyKind::LostAppend => Headline::MissedWrite,
            AnomalyKind::GarbageRead => Headline::UnwrittenData,
            _ => Headline::Anomaly,
        },
        detail: found.to_string(),
        conflict: Conflict {
            anomaly: Some((level, found.clone())),
            ..conflict(transactions.filter_map(|transaction| transaction.ended))
        },
    }))
}
