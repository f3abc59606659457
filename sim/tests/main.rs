//! The crate's integration tests. They are one program, because each further one would compile and
//! link its own copy of what they share. A new file runs only once it is listed here.

mod available;

mod drawn_plans;
mod exemptions;
mod explore;
mod full_disks;
mod inspect;
mod members;
mod missing_sync;
mod model;
mod readers;
mod repair;
mod resolved;
mod seeded_bugs;
mod shrink;
mod simulated_interface;
mod steps;
mod store_faults;
mod stories;
mod structure;
mod traces;
