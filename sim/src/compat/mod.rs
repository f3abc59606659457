//! The released types that can't grow, and the functions that take or return them. Each converts to
//! its counterpart in `model`, and has no logic of its own. Other modules only export them.

pub mod action;
pub mod checkers;
pub mod deprecated;
pub mod explore;
pub mod modules;
pub mod plan;
pub mod report;
pub mod run;
pub mod runner;
pub mod seed_file;
pub mod shrink;
pub mod target;
#[cfg(test)]
mod tests;
