//! Finds the addresses of a host name, with the system's resolver or in the simulation.

#[cfg(madsim)]
pub mod simulated;
#[cfg(not(madsim))]
mod system;

use std::io;
use std::net::SocketAddr;

use afterimage_engine::rule::Rule;

#[cfg(madsim)]
pub use self::simulated::{is_unanswered, resolve};
#[cfg(not(madsim))]
pub use self::system::{is_unanswered, resolve};

/// The addresses of a name, or why there are none.
type Found = Result<Vec<SocketAddr>, String>;

/// A resolver that is down must not part servers whose addresses have not changed.
fn remember(last: &mut Option<Found>, found: Found) {
    let keeps_last =
        found.is_err() && matches!(last, Some(Ok(_))) && Rule::FailedLookupsKeepTheAnswer.is_kept();
    if !keeps_last {
        *last = Some(found);
    }
}

fn lookup_failed(name: &str, why: &str) -> io::Error {
    io::Error::other(format!("can't look up {name:?}: {why}"))
}
