//! Runs real programs as the members and the clients of the world.
//!
//! The network, the disks and the steps of the plan are the world's own. The plan's time begins when the
//! cluster is ready. Every machine has a `NodeId`, and those of the clients follow the nodes'.
//!
//! Each part of a run, such as `Startup`, `Adapters`, `Operator` or `Findings`, keeps its own state, is
//! given what it must look at, and returns what has happened or what is to be done. Only `driver` owns
//! them all: it passes on what the programs do, carries out the answers, and writes the trace.

mod adapter_lines;
mod adapters;
mod attempts;
mod clients;
mod commits;
mod composer;
mod containers;
mod copies;
mod driver;
mod early_acks;
mod early_end;
mod exits;
mod findings;
mod fit;
mod gaps;
mod guest;
mod guests;
mod halt;
mod health;
mod hub;
mod image_files;
mod jobs;
mod leader;
mod limits;
mod log;
mod log_excerpt;
mod losses;
mod machines;
mod operator;
mod packets;
mod padding;
mod quotes;
mod readiness;
mod recovery;
mod roster;
mod script;
mod sites;
mod stage;
mod stalls;
mod startup;
mod surroundings;
mod test_commands;
mod unsynced_entries;
mod volumes;
mod workload;

pub use self::machines::Machines;
