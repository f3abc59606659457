//! Tests of the check of transactions, and the form in which they write a history. `generate` makes
//! random histories, and `brute` is a reference that decides small ones by executing every order.

mod brute;
mod generate;
mod known;
mod properties;
mod scale;

use afterimage_history::{Anomaly, Done, Isolation, IsolationVerdict, TransactionHistory};

#[derive(Debug, Clone)]
pub enum Step {
    Append { key: usize, element: usize },
    Read { key: usize, list: Vec<usize> },
}

/// No two times of a history are equal.
#[derive(Debug, Clone)]
pub struct Transaction {
    pub invoked: usize,
    pub ended: usize,
    pub done: Done,
    pub steps: Vec<Step>,
}

impl Transaction {
    fn appends(&self) -> impl Iterator<Item = (usize, usize)> {
        self.steps.iter().filter_map(|step| match step {
            Step::Append { key, element } => Some((*key, *element)),
            Step::Read { .. } => None,
        })
    }

    /// The reads whose results the client has learned.
    fn reads(&self) -> impl Iterator<Item = (usize, &[usize])> {
        self.steps.iter().filter_map(|step| match step {
            Step::Read { key, list } if self.done == Done::Ok => Some((*key, &list[..])),
            _ => None,
        })
    }
}

/// The process of each transaction is its index.
pub fn json_lines(transactions: &[Transaction]) -> String {
    let mut lines = Vec::new();
    for (process, transaction) in transactions.iter().enumerate() {
        let end = (transaction.ended, transaction.done.to_string());
        for (time, kind) in [(transaction.invoked, "invoke".to_owned()), end] {
            let steps = transaction.steps.iter().map(|step| match step {
                Step::Append { key, element } => format!(r#"["append",{key},{element}]"#),
                Step::Read { key, list } if kind == "ok" => format!(r#"["r",{key},{list:?}]"#),
                Step::Read { key, .. } => format!(r#"["r",{key},null]"#),
            });
            let steps = Vec::from_iter(steps).join(",");
            let line =
                format!(r#""process":{process},"type":"{kind}","f":"txn","value":[{steps}]"#);
            lines.push((time, format!("{{{line}}}\n")));
        }
    }
    lines.sort_unstable();
    lines.into_iter().map(|(_, line)| line).collect()
}

fn history(transactions: &[Transaction]) -> TransactionHistory {
    TransactionHistory::read(&json_lines(transactions)).expect("a history")
}

/// Acknowledged transactions, each of which ends before the next begins.
pub fn one_by_one(transactions: impl IntoIterator<Item = Vec<Step>>) -> Vec<Transaction> {
    let transaction = |(index, steps)| Transaction {
        invoked: 2 * index,
        ended: 2 * index + 1,
        done: Done::Ok,
        steps,
    };
    transactions
        .into_iter()
        .enumerate()
        .map(transaction)
        .collect()
}

#[track_caller]
fn anomalies(history: &TransactionHistory, level: Isolation) -> Vec<Anomaly> {
    match history.check(level) {
        IsolationVerdict::Violated(anomalies) => anomalies,
        IsolationVerdict::Holds | IsolationVerdict::NothingObserved => Vec::new(),
        IsolationVerdict::Undecided => panic!("not decided"),
    }
}
