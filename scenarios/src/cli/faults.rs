//! The argument that makes a program's file operations fail.

use afterimage_recorder::Faults;
use clap::Args;

#[derive(Debug, Args)]
pub struct FaultArgs {
    /// Also run the program again for each of its calls, with one fault: `full-disk` (the disk
    /// fills up), `io-error` (the call fails), `sync-error` (a sync fails and loses pages), `all`,
    /// or one fault from a report. Separate several by commas. They get at least half of --time
    /// [aliases: full, eio, fsync]
    #[arg(long, value_name = "LIST")]
    pub faults: Option<Faults>,
}
