//! Host names under madsim, whose own records have one address each and can't be withdrawn.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;

use madsim::task::NodeId as Machine;

use super::{Found, lookup_failed, remember};
use crate::rt;

thread_local! {
    /// Each run has a thread of its own.
    static RECORDS: RefCell<BTreeMap<String, Found>> = RefCell::default();
    static ANSWERS: RefCell<BTreeMap<(Machine, String), Option<Found>>> = RefCell::default();
}

/// From now on, each lookup of `host:port` finds these addresses, or fails.
pub fn set_name(name: &str, found: Result<Vec<SocketAddr>, String>) {
    RECORDS.with_borrow_mut(|records| records.insert(name.to_owned(), found));
}

pub async fn resolve(name: &str) -> io::Result<Vec<SocketAddr>> {
    let Some(found) = RECORDS.with_borrow(|records| records.get(name).cloned()) else {
        return Ok(rt::lookup_host(name).await?.collect());
    };
    let answer = ANSWERS.with_borrow_mut(|answers| {
        let last = answers.entry((madsim::plugin::node(), name.to_owned()));
        let last = last.or_default();
        remember(last, found);
        last.clone().expect("just remembered")
    });
    answer.map_err(|why| lookup_failed(name, &why))
}

pub fn is_unanswered(_name: &str) -> bool {
    false
}
