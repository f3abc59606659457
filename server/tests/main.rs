//! The server on real tokio, sockets and files. A new file runs only once it is listed here.
#![cfg(not(madsim))]

mod admin;
mod backups;
mod cluster;
mod comparing;
mod crowding;
mod fake_peer;
mod founding;
mod golden;
mod insight;
mod logs;
mod machines;
mod offers;
mod poison;
mod processes;
mod refusing;
mod restores;
mod retrying;
mod rollbacks;
mod serving;
mod sharing;
mod slow_machine;
mod starting;
#[cfg(feature = "tls")]
mod tls;
#[cfg(feature = "tls")]
mod upgrade;
mod versions;
