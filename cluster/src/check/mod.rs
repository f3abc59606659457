//! The rules for real programs, of which a run sees only what their clients print, their own
//! assertions, their packets and their exits.
//! `run` passes those on, and acts on the answers.

mod assertion_fields;
pub(crate) mod assertions;
pub(crate) mod contacts;
pub(crate) mod corruption;
pub(crate) mod exits;
pub(crate) mod history;
pub(crate) mod majority;
pub(crate) mod nodes;
pub(crate) mod own_work;
pub(crate) mod panics;
pub(crate) mod service;
pub(crate) mod supervisor;
pub(crate) mod survivors;
pub(crate) mod wrong_read;
