#![doc = include_str!("../README.md")]
//!
//! [`HistoryFile::read`] reads a history, and [`check_with`] decides it.
//!
//! An order of the operations that shows this is a *linearization*. The search builds one operation
//! by operation; a partial result is a *configuration*. An operation is *unknown* if its client
//! never learned the outcome: it may take effect at any later time, or never.
//!
//! The search is Wing and Gong's with Lowe's two improvements: an operation is placed as late as
//! possible ("just-in-time"), and no configuration is looked at twice (`config.rs`). `search.rs`
//! describes what else keeps the search short.

mod collection;
mod config;
mod counts;
mod explain;
mod history;
mod linearizable;
mod lines;
mod live;
mod log;
mod lookahead;
mod numbers;
mod parse;
mod part;
mod problem;
mod read;
mod search;
mod semantics;
mod space;
mod syntax;
mod transactions;
mod trie;
mod unwritten;

pub use collection::{Collection, CollectionHistory, CollectionVerdict};
pub use explain::{CONFIGURATIONS_MAX, Explanation};
pub use history::{Call, Done, History, Model, Operation};
pub use linearizable::{Judgement, check, check_with};
pub use live::{DataModel, LiveEntry, LiveHistory, ModelName, Operations, is_invocation};
pub use log::{LogFinding, LogFlaw, LogHistory, LogVerdict};
pub use parse::{InputError, Wrong};
pub use read::{HistoryFile, ReadError};
pub use semantics::Semantics;
pub use syntax::Unit;
pub use transactions::{
    Anomaly, AnomalyKind, Isolation, IsolationVerdict, ReadBack, TransactionHistory,
};
