//! The arguments for a test without a check: the files to start from, and what a crash state is
//! compared with.

use std::path::PathBuf;

use clap::Args;

#[derive(Debug, Args)]
pub struct CopyArgs {
    /// Copy a file or directory into the recorded directory before the setup; may be repeated. The
    /// program then always runs there
    #[arg(long = "copy", value_name = "PATH")]
    pub paths: Vec<PathBuf>,
}

#[derive(Debug, Args)]
pub struct HomeArgs {
    /// Make the recorded directory the $HOME of the program, the setup and the check, with the XDG
    /// directories in it. --copy then puts a file of your own home at the same place there
    #[arg(long = "home")]
    pub is_recorded: bool,
}

#[derive(Debug, Args)]
pub struct AckArgs {
    /// Take only the printed lines that contain TEXT for acknowledgements; may be repeated
    /// [default: all lines]
    #[arg(long = "ack", value_name = "TEXT")]
    pub texts: Vec<String>,
}

#[derive(Debug, Args)]
pub struct CompareArgs {
    /// Instead of a check: a shell command that runs in the directory and prints its data. After a
    /// crash, its output and status must be those at the last acknowledgement or the next. After
    /// some crashes the program is run again, and must not lose what it saves
    #[arg(long, value_name = "CMD", conflicts_with_all = ["check", "server", "old_or_new"])]
    pub observe: Option<String>,
    /// Make --observe also accept the states between two acknowledgements, for a program that
    /// makes several commits per printed line
    #[arg(long, requires = "observe", conflicts_with_all = ["check", "server", "old_or_new"])]
    pub in_between: bool,
    /// Instead of a check: each file that was there must be the old one, or what replaces it must be
    /// complete [default with --copy]
    #[arg(long, conflicts_with_all = ["check", "server"])]
    pub old_or_new: bool,
}

/// The settings of `--old-or-new`.
#[derive(Debug, Clone, Args)]
pub struct OldOrNewArgs {
    /// Make --old-or-new accept a missing or incomplete file while its data has another name
    #[arg(long, conflicts_with_all = ["check", "server", "observe"])]
    pub allow_backups: bool,
    /// The names of the files and directories that --old-or-new ignores, separated by commas; ''
    /// for none [default: __pycache__,.mypy_cache,.pytest_cache,.ruff_cache,.eslintcache]
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    #[arg(conflicts_with_all = ["check", "server", "observe"])]
    pub caches: Option<Vec<String>>,
}
