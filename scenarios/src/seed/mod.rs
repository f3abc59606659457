//! Seed files, each of which holds a plan and its expected verdicts, and the commands that manage them.

pub mod file;
pub mod keep;
pub mod load;
pub mod regress;
pub mod renew;
pub mod smallest;
