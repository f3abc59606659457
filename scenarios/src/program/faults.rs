//! `--faults` of `test` and `explore`: makes a program of a recording, and saves the recordings
//! of the findings.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use afterimage_disk::disk::Profile;
use afterimage_recorder::recording::{Recording, prepare};
use afterimage_recorder::{
    AckTexts, Backend, Limits, Program, ScratchDir, TestReport, has_home, lay_out_without_set_id,
};

use super::{if_saved, plain_name, save_under_own_name};
use crate::cli::shell_word;
use crate::error::Error;

/// The program of a recording. A recording has no setup command, so its initial files are copied
/// from the returned directory.
#[allow(clippy::disallowed_methods)] // A program runs on real files.
pub fn program_of(recording: &Recording, limits: Limits) -> Result<(Program, ScratchDir), Error> {
    let temporary = std::env::temp_dir();
    // The files may be private, and the mode of their own directory is copied along with them.
    let private = tempfile::Builder::new()
        .permissions(Permissions::from_mode(0o700))
        .tempdir();
    let files = ScratchDir(private.map_err(Error::io("write to", &temporary))?);
    let dir = files.path().join("files");
    std::fs::create_dir(&dir)
        .and_then(|()| prepare(recording, Profile::default()))
        .and_then(|disk| lay_out_without_set_id(&disk, &recording.rights(), &dir))
        .map_err(Error::io("write to", &dir))?;
    let from = shell_word(&dir.join(".").to_string_lossy());
    let mut program = Program::new(&recording.command).setup(format!("cp -a {from} ."));
    if recording.has_copies() {
        program = program.among_copies();
    }
    if has_home(recording) {
        program = program.home();
    }
    let acks = AckTexts::of(recording).0.into_iter();
    let mut program = acks.fold(program, Program::ack).limits(limits);
    // The back ends differ in details, such as the order of a listing.
    if Backend::of(recording) == Backend::Ptrace {
        program = program.recorder(Backend::Ptrace);
    }
    let disks = recording.disks();
    Ok((disks.paths().iter().fold(program, Program::disk), files))
}

/// Saves the recordings of the findings that have a state.
pub fn save(report: &mut TestReport, runs: &[Recording], dir: &Path) {
    let Some(faults) = &mut report.io_faults else {
        return;
    };
    let findings = faults.findings.iter_mut().zip(runs);
    for (finding, run) in findings.filter(|(finding, _)| finding.crash.is_some()) {
        let command: Vec<_> = run.command.iter().map(Into::into).collect();
        let stem = dir.join(plain_name(&command) + ".fault");
        let Some(file) = if_saved(save_under_own_name(run, &stem)) else {
            break;
        };
        finding.recording_file = Some(file.display().to_string());
    }
}
