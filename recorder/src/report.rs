//! Writes the report on a program's crashes: what fails, and how much was searched.

use std::fmt::{self, Write};

use afterimage_disk::disk::Profile;
use afterimage_disk::explain::{Finding, Kind, Proof, Report, Strategy};
use afterimage_disk::lines::{printable, wrapped};
use afterimage_disk::numbers::{grouped, plural, seconds};
use afterimage_disk::shard::Shard;

use crate::check::Check;
use crate::explore::{Explore, Found};
use crate::recording::Recording;

/// The results that a report is made of.
pub struct ProgramReport<'a> {
    pub recording: &'a Recording,
    /// `explained` is about the first crash, and `second` about a second one, during the check.
    pub found: &'a Found,
    /// The chosen kind of filesystem.
    pub profile: Profile,
    /// Whether to report on what only POSIX permits, too.
    pub then_posix: bool,
    /// Whether the only check was that the program starts again.
    pub restarts: bool,
    /// The part of the search that was made.
    pub shard: Shard,
}

impl<'a> ProgramReport<'a> {
    pub fn new(recording: &'a Recording, explore: &Explore, found: &'a Found) -> Self {
        ProgramReport {
            recording,
            found,
            profile: explore.options.profile,
            then_posix: explore.options.then_posix,
            restarts: matches!(explore.check, Check::Restart(_)),
            shard: explore.options.shard,
        }
    }

    /// The findings on the chosen filesystem, and those that only POSIX permits.
    pub fn findings(&self) -> (Vec<Finding>, Vec<Finding>) {
        let findings = self.found.explained.findings.iter().cloned();
        findings.partition(|found| found.profile == self.profile)
    }

    /// Whether nothing fails on the chosen filesystem, except for what `--known` sets aside.
    pub fn is_sound(&self) -> bool {
        let (findings, _only_posix) = self.findings();
        findings.is_empty() && self.found.second.failed.is_none()
    }
}

impl fmt::Display for ProgramReport<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut text = String::new();
        self.write(&mut text)?;
        // A file's name may contain anything, even commands for the terminal.
        f.write_str(&printable(&text))
    }
}

impl ProgramReport<'_> {
    fn write(&self, f: &mut String) -> fmt::Result {
        let (findings, posix) = self.findings();
        let report = |findings| Report {
            recording: self.recording,
            findings,
        };
        if !findings.is_empty() {
            writeln!(f, "{}", report(&findings))?;
        }
        if let Some(recovery) = &self.found.second.failed {
            let report = Report {
                recording: &recovery.recording,
                findings: &recovery.explained.findings,
            };
            // `Some` if the first crash was a kill, and not a power cut.
            match recovery.of_kill() {
                Some((last, next)) => {
                    let how = format!(
                        "The program is killed right after {last}. The check recovers: operations \
                         from {next} on. Then the power goes:"
                    );
                    let how = wrapped("", "", &how).join("\n");
                    writeln!(f, "A POWER CUT AFTER A KILL does harm.\n{how}\n\n{report}")?;
                }
                None => writeln!(
                    f,
                    "A SECOND POWER CUT, in the recovery from the first, does harm. Of what the \
                     check\ndid to the files:\n\n{report}"
                )?,
            }
        }
        let sound = self.is_sound() && self.found.is_complete();
        if sound && self.shard != Shard::ALL {
            writeln!(
                f,
                "NOTHING FOUND in shard {}. Others may find something.",
                self.shard
            )?;
        } else if sound {
            let headline = sound_headline(self.profile.name, self.restarts, self.found.set_aside);
            writeln!(f, "{headline}")?;
        }
        if !posix.is_empty() {
            if sound {
                writeln!(f)?;
            }
            writeln!(
                f,
                "ONLY POSIX PERMITS WHAT FOLLOWS: {} does not do it, another filesystem\nmay.\n\n{}",
                self.profile,
                report(&posix)
            )?;
        }
        self.write_coverage(f)?;
        for (note, times) in &self.recording.notes {
            match times {
                1 => paragraph(f, &format!("Note: {note}"))?,
                times => paragraph(f, &format!("Note: {note} ({} times)", grouped(*times)))?,
            }
        }
        Ok(())
    }

    /// The search makes a pass over the events for each `Strategy`: `Whole` loses nothing, `Likely`
    /// tries the likeliest losses, and `Level` all of the chosen level. `Pairs` (two losses at
    /// once) and the POSIX pass are optional: a search can be `complete` without them.
    fn write_coverage(&self, f: &mut String) -> fmt::Result {
        let complete = self.found.explained.complete;
        if !complete {
            self.write_unsearched(f)?;
        }
        if !self.found.second.is_complete {
            writeln!(
                f,
                "NOT ALL RECOVERIES WERE SEARCHED for a second power cut."
            )?;
        }
        if let Some(proof) = self.proof() {
            paragraph(f, &format!("Checked: {proof}"))?;
        }
        writeln!(f, "{}", self.searched())?;
        if self.restarts {
            writeln!(
                f,
                "Without a check, all that was asked is whether the program starts again."
            )?;
        }
        match self.found.second.recoveries {
            0 => (),
            1 => writeln!(f, "The power was also cut in one recovery.")?,
            more => writeln!(f, "The power was also cut in {} recoveries.", grouped(more))?,
        }
        if self.is_posix_pass_unfinished() {
            writeln!(f, "There was no time to try all that only POSIX permits.")?;
        }
        if complete && self.reached(self.profile, Strategy::Pairs) < self.recording.events.len() {
            writeln!(f, "There was no time to try all losses two at a time.")?;
        }
        // Failures before the first printed line are ignored if the initial files fail alike.
        if self.found.as_before > 0 {
            writeln!(
                f,
                "Note: what the check says of the files from before the start does not count until\n\
                 a line is printed ({} times here). A check that accepts those files finds more.",
                grouped(self.found.as_before)
            )?;
        }
        if self.found.set_aside > 0 {
            writeln!(f, "{}", set_aside(self.found.set_aside))?;
        }
        let missing = self.recording.never_happened();
        if self.is_sound() && !missing.is_empty() {
            let missing = missing.join(", ");
            let text = format!("Not covered, because it did not happen: {missing}");
            paragraph(f, &text)?;
        }
        Ok(())
    }

    /// Says what was shown to work once the missing syncs are in place.
    pub fn proof(&self) -> Option<String> {
        let Proof { syncs, states } = self.found.explained.proof?;
        let syncs = match syncs {
            1 => "that sync".to_owned(),
            syncs => format!("all {syncs} syncs"),
        };
        let states = grouped(states);
        let (findings, _only_posix) = self.findings();
        let syncs_fix_all = findings.iter().all(|found| found.kind == Kind::MissingSync);
        Some(if syncs_fix_all {
            format!("with {syncs}, none of {states} disk states fails.")
        } else {
            format!(
                "with {syncs}, the only failures are those that no fsync prevents ({states} \
                 disk states)."
            )
        })
    }

    /// How much was recorded and tried.
    pub fn searched(&self) -> String {
        let progress = &self.found.explained.progress;
        format!(
            "{}; {} on {} disk states in {}",
            size(self.recording),
            plural(progress.checks, "check"),
            grouped(progress.states),
            seconds(self.found.wall)
        )
    }

    /// Whether the search for what only POSIX permits was requested, but not finished in time.
    fn is_posix_pass_unfinished(&self) -> bool {
        let events = self.recording.events.len();
        self.then_posix && self.reached(Profile::POSIX_WORST, Strategy::Likely) < events
    }

    /// The number of events that were searched with this strategy.
    fn reached(&self, profile: Profile, strategy: Strategy) -> usize {
        let mut passes = self.found.explained.passes.iter();
        let pass = passes.find(|pass| (pass.profile, pass.strategy) == (profile, strategy));
        pass.map_or(0, |pass| pass.events)
    }

    /// Says what there was no time for.
    fn write_unsearched(&self, f: &mut String) -> fmt::Result {
        let events = self.recording.events.len();
        let reached = |strategy| self.reached(self.profile, strategy);
        let mut passes = self.found.explained.passes.iter();
        let level = passes.find_map(|pass| match pass.strategy {
            Strategy::Level(_) if pass.profile == self.profile => Some(pass.events),
            _ => None,
        });
        let level = level.unwrap_or(0);
        // All events were reached, but the number of states for each crash point is limited, too.
        if level >= events {
            return writeln!(
                f,
                "NOT ALL WAS SEARCHED: where much was unsynced, only the likeliest losses were\n\
                 tried."
            );
        }
        writeln!(
            f,
            "NOT ALL WAS SEARCHED. Of {} operations and lines\n\
             {:>9} were followed by a kill of the process,\n\
             {:>9} by power cuts with the likeliest losses,\n\
             {:>9} by power cuts with all others.\n\
             More --time finds more.",
            grouped(events as u64),
            grouped(reached(Strategy::Whole) as u64),
            grouped(reached(Strategy::Likely) as u64),
            grouped(level as u64),
        )
    }
}

/// Writes a text in lines that fit a terminal.
fn paragraph(f: &mut String, text: &str) -> fmt::Result {
    writeln!(f, "{}", wrapped("", "", text).join("\n"))
}

/// The headline of a complete search without findings. `restarts`: the only check was that the
/// program starts again. `set_aside`: how many failures did not count because they are known.
pub fn sound_headline(profile: &str, restarts: bool, set_aside: u64) -> String {
    if set_aside > 0 {
        return format!("ONLY KNOWN FAILURES FOUND, whatever a power cut leaves on {profile}.");
    }
    let sound = if restarts {
        "the program starts again"
    } else {
        "the files are sound"
    };
    format!("NOTHING FOUND: whatever a power cut leaves on {profile}, {sound}.")
}

/// Says how many failures did not count because they are known.
pub fn set_aside(failures: u64) -> String {
    format!("Set aside as known: {}.", plural(failures, "failed check"))
}

/// How much a recording has in it.
pub fn size(recording: &Recording) -> String {
    let operations = recording.events.iter().filter(|event| !event.op.is_print());
    let operations = plural(operations.count() as u64, "file operation");
    let lines = plural(recording.printed().count() as u64, "printed line");
    format!("{operations}, {lines}")
}
