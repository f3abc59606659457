//! Tests of the outputs made from a run's trace records: the run's hash (`digest`), the client
//! operations (`history`), the coverage counters (`sometimes`), and the readable trace (`text`).

mod digest;
mod history;
mod sometimes;
mod text;
