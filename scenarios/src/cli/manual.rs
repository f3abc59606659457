//! The commands `completions` and `man`, which generate shell completions and manual pages.

use std::fs;
use std::io::Write;
use std::path::Path;

use super::{CompletionsArgs, ManArgs, help};
use crate::error::Error;
use crate::out::{self, Out};
use crate::status::Status;

/// The name under which `cargo install` installs the command.
const NAME: &str = "afterimage";

pub fn completions(args: &CompletionsArgs) -> Result<Status, Error> {
    let mut script = Vec::new();
    let mut command = help::command(NAME);
    clap_complete::generate(args.shell, &mut command, NAME, &mut script);
    Out::stdout().write_all(&script)?;
    Ok(Status::Ok)
}

/// Writes a page for each command: `afterimage.1`, `afterimage-run.1` and so on.
pub fn man(args: &ManArgs) -> Result<Status, Error> {
    let io = |dir: &Path| Error::io("write manual pages to", dir.to_owned());
    fs::create_dir_all(&args.dir).map_err(io(&args.dir))?;
    clap_mangen::generate_to(help::command(NAME), &args.dir).map_err(io(&args.dir))?;
    out::note(&format!(
        "manual pages written; start with `man -l {}`",
        args.dir.join(format!("{NAME}.1")).display()
    ));
    Ok(Status::Ok)
}
