//! Runs the single-store cases of OpenRaft's storage test suite by name, so that other tests can
//! crash the disk during or after each. `ModelledLog` is our log store, wrapped to track what it
//! should contain; `Rig` is the simulated disk with the stores on it.

use std::io;

use openraft::testing::log::Suite;

use crate::Machine;
use crate::Types;
use crate::modelled_log::ModelledLog;
use crate::reopen::Rig;

type All = Suite<Types, ModelledLog, Machine, Rig, ()>;

macro_rules! cases {
    ($($name:ident)*) => {
        /// The names, in the suite's order.
        pub const NAMES: &[&str] = &[$(stringify!($name)),*];

        /// Runs the case with this name from `NAMES`.
        pub async fn run(name: &str, log: ModelledLog, machine: Machine) -> io::Result<()> {
            match name {
                $(stringify!($name) => All::$name(log, machine).await,)*
                _ => panic!("no case {name}"),
            }
        }
    };
}

cases! {
    last_membership_in_log_initial
    last_membership_in_log
    last_membership_in_log_multi_step
    get_membership_initial
    get_membership_from_log_and_empty_sm
    get_membership_from_empty_log_and_sm
    get_membership_from_log_le_sm_last_applied
    get_membership_from_log_gt_sm_last_applied_1
    get_membership_from_log_gt_sm_last_applied_2
    get_initial_state_without_init
    get_initial_state_membership_from_empty_log_and_sm
    get_initial_state_membership_from_sm_inlog_is_smaller
    get_initial_state_membership_from_log_insm_is_smaller
    get_initial_state_with_state
    get_initial_state_last_log_gt_sm
    get_initial_state_last_log_lt_sm
    get_initial_state_inverted_log_order
    get_initial_state_conflict_at_same_index
    get_initial_state_log_ids
    get_initial_state_re_apply_committed
    save_vote
    get_log_entries
    limited_get_log_entries
    leader_bounded_stream
    entries_stream
    try_get_log_entry
    log_reader_reads_new_entries
    initial_logs
    get_log_state
    get_log_id
    last_id_in_log
    last_applied_state
    purge_logs_upto_0
    purge_logs_upto_5
    purge_logs_upto_20
    delete_logs_after_11
    delete_logs_after_5
    delete_logs_after_0
    delete_logs_after_none
    append_to_log
    snapshot_meta
    snapshot_meta_optional
    apply_single
    apply_multiple
}
