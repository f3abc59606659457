//! The arguments for a test without a check: the files to start from, and what a crash state is
//! compared with.

use std::path::PathBuf;

use afterimage_recorder::Comparison;
use clap::Args;

#[derive(Debug, Args)]
pub struct CopyArgs {
    /// Copy a file or directory into the recorded directory before the setup; may be repeated. The
    /// program then always runs there
    #[arg(long = "copy", value_name = "PATH")]
    pub paths: Vec<PathBuf>,
}

#[derive(Debug, Args)]
pub struct CompareArgs {
    /// Instead of a check: a shell command that runs in the directory and prints its data. After a
    /// crash, its output and status must be those at the last acknowledgement or the next
    #[arg(long, value_name = "CMD", conflicts_with_all = ["check", "server", "old_or_new"])]
    pub observe: Option<String>,
    /// Make --observe also accept the states between two acknowledgements, for a program that
    /// makes several commits per printed line
    #[arg(long, requires = "observe", conflicts_with_all = ["check", "server", "old_or_new"])]
    pub in_between: bool,
    /// Instead of a check: each file that was there must survive under some name, or what replaces
    /// it must be complete [default with --copy]
    #[arg(long, conflicts_with_all = ["check", "server"])]
    pub old_or_new: bool,
}

impl CompareArgs {
    pub fn comparison(&self) -> Option<Comparison> {
        let observe = self.observe.clone().map(|command| Comparison::Observe {
            command,
            in_between: self.in_between,
        });
        observe.or(self.old_or_new.then_some(Comparison::OldOrNew))
    }
}
