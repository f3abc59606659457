//! `afterimage replay` of a recording: writes the files as one crash leaves them, and beside them
//! the lines that the program had printed by then. These are the two arguments of the user's check.

use std::io::Write;
use std::path::Path;

use afterimage_disk::explain::{Crash, CrashState};
use afterimage_recorder::lay_out;

use super::load;
use crate::error::Error;
use crate::out::Out;
use crate::seed::SeedOrFile;
use crate::status::Status;

#[allow(clippy::disallowed_methods)] // The user's own files are real.
pub fn replay(file: &SeedOrFile, crash: &Crash, into: &Path) -> Result<Status, Error> {
    let SeedOrFile::File(file) = file else {
        return Err(Error::Other(
            "--crash is for a recording, so give its file".to_owned(),
        ));
    };
    let recording = load(file)?;
    let state = CrashState::of(&recording, crash).map_err(Error::io("play", file))?;
    std::fs::create_dir(into).map_err(Error::io("create", into))?;
    lay_out(&state.disk, &recording.rights(), into).map_err(Error::io("write to", into))?;
    let acks = into.with_added_extension("acks");
    let printed: String = recording
        .printed()
        .take(state.promised)
        .flat_map(|line| [line, "\n"])
        .collect();
    std::fs::write(&acks, printed).map_err(Error::io("write", &acks))?;
    let mut out = Out::stdout();
    writeln!(
        out,
        "{}: the files after the crash\n{}: what the program had printed by then",
        into.display(),
        acks.display()
    )?;
    out.flush()?;
    Ok(Status::Ok)
}
