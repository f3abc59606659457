//! The crate's integration tests. They are one program, because each further one would compile and
//! link its own copy of what they share. A new file runs only once it is listed here.

mod chance;
mod cli;
mod clusters;
mod collections;
mod corpus;
mod docs;
mod fault_model;
mod fault_names;
mod golden;
mod idle_steps;
mod imports;
mod input;
mod log;
mod long_plans;
mod machine;
mod outputs;
mod own_crashes;
mod own_protocol;
mod page;
mod programs;
mod replay_into;
mod rules;
mod search;
mod shards;
mod shell;
mod shrink;
mod siblings;
mod signals;
mod story;
mod templates;
mod tools;
mod transactions;
