//! What a run of programs is asked for, besides its plan and the simulator's options.

use super::Halt;

#[derive(Debug, Clone, Default)]
pub struct RunSettings {
    pub halt: Halt,
    /// A sync follows each operation of this site.
    pub synced_site: Option<u64>,
    /// A run without faults has shown that no mistake of a client explains the failure.
    pub is_failure_confirmed: bool,
    /// The explanation of a failure may take no further runs.
    pub skips_cause: bool,
}
