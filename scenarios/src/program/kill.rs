//! `afterimage kill`: runs a program on real files, and kills it before one of its file operations.

use std::io::Write;

use afterimage_disk::numbers::plural;
use afterimage_recorder::kill::{Killed, kill_at};

use crate::cli::KillArgs;
use crate::error::Error;
use crate::out::Out;
use crate::status::Status;

pub fn kill(args: &KillArgs) -> Result<Status, Error> {
    let mut out = Out::stdout();
    let mut printed = Ok(());
    let dir = std::env::current_dir().map_err(Error::io("find", "the working directory"))?;
    let killed = kill_at(&args.program, &dir, args.at, &mut |bytes| {
        let written = out.write_all(bytes).and_then(|()| out.flush());
        if printed.is_ok() {
            printed = written;
        }
    });
    printed?;
    match killed.map_err(|error| Error::Other(error.to_string()))? {
        Killed::Before(operation) => {
            crate::out::note(&format!("killed before operation {}: {operation}", args.at));
            Ok(Status::Ok)
        }
        Killed::Ended { operations, .. } => {
            let made = plural(operations.into(), "file operation");
            crate::out::print_error(&format!("it made {made} and was not killed"));
            Ok(Status::Unproven)
        }
    }
}
