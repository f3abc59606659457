//! Keeps every command away from the files of a recording that the user has not made or trusted.
//!
//! The user's own check is no exception. Programs run code that they find among their files: Python
//! imports from its directory, git obeys `.git/config`, and a link leads to any real file.

use std::path::Path;

use afterimage_recorder::recording::Recording;

use crate::cli::{CrashCheckArgs, ExploreArgs};
use crate::error::Error;
use crate::out::note;
use crate::trust::{is_own_recording, shown};

/// Fails if `explore` would run a command on the files of a stranger's recording.
pub fn require_trust(file: &Path, recording: &Recording, args: &ExploreArgs) -> Result<(), Error> {
    let check = check_in_words(&args.checks);
    let stored = stored_command_in_words(recording, args);
    if !args.trust_recording {
        return require_own(file, &Vec::from_iter(check.into_iter().chain(stored)));
    }
    // The user may have had only the files in mind.
    if let Some(stored) = stored.filter(|_| args.checks.has_check()) {
        note(&format!("this also runs {stored}"));
    }
    Ok(())
}

/// The same for `test --resume`, which runs the program of its own command line.
pub fn require_own_for_resume(file: &Path, checks: &CrashCheckArgs) -> Result<(), Error> {
    let command = check_in_words(checks).unwrap_or_else(|| "your program".to_owned());
    require_own(file, &[command])
}

fn require_own(file: &Path, commands: &[String]) -> Result<(), Error> {
    if commands.is_empty() || is_own_recording(file) {
        return Ok(());
    }
    let what = format!(
        "you did not make this recording on this machine, and a command may run code that it finds \
         among the recorded files. `explore --old-or-new` and `replay --into` run nothing. If you trust the \
         recording, add --trust-recording, which runs on its files {}",
        commands.join(", and ")
    );
    Err(Error::in_file(file, what))
}

fn check_in_words(checks: &CrashCheckArgs) -> Option<String> {
    let commands = [&checks.check, &checks.server, &checks.compare.observe];
    let command = commands.into_iter().flatten().next()?;
    Some(format!("your command {}", shown(command)))
}

/// `None` if the options do not run the recording's own command.
fn stored_command_in_words(recording: &Recording, args: &ExploreArgs) -> Option<String> {
    let checks = &args.checks;
    let purpose = if args.search.io.faults.is_some() {
        "for --faults"
    } else if check_in_words(checks).is_some() && !args.search.no_later_saves {
        "unless you pass --no-later-saves"
    } else if !checks.has_check() && !recording.has_copies() {
        "in place of a check"
    } else {
        return None;
    };
    let words = Vec::from_iter(recording.command.iter().map(|word| shown(word)));
    Some(format!(
        "the command stored in the recording ({purpose}): {}",
        words.join(" ")
    ))
}
