//! The rules that only a run of one store can check, because its host sees the store's methods and can
//! open copies of its disk.

pub(crate) mod files;
mod ledger;
mod mirror;
pub(crate) mod options;
pub(crate) mod probes;

pub(crate) use self::ledger::Ledger;
pub(crate) use self::mirror::Mirror;
