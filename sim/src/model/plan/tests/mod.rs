//! Tests of the text form. Those that need drawn plans are in `tests/drawn_plans`.

mod reference;
mod seed_file;
mod text;

/// A plan for one store, which also has the forms of steps that no seed draws.
const EVERY_STORE_OP: &str = include_str!("every-store-op.plan").trim_ascii_end();
