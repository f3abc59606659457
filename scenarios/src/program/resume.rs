//! `--resume`: the file in which a stopped search leaves its passed checks for the next one.
//!
//! A verdict holds only for the check that gave it. So the file has a hash of the options that
//! define the check and the program, and of each file that they name. It also has the
//! [`Dependencies`] of the check. If one of those has changed, the search starts over.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::{Path, PathBuf};

use afterimage_recorder::recording::Recording;
use afterimage_recorder::{Inputs, Resume};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use super::dependencies::Dependencies;
use super::named_files::named_files;
use crate::cli::{CrashCheckArgs, OldOrNewArgs, SearchArgs, TestArgs};
use crate::error::Error;
use crate::files;
use crate::json::hex;
use crate::out::Sink;

const FORMAT: u32 = 1;

/// The options that define the check and the program.
#[derive(Default)]
pub struct Definition {
    options: String,
    /// Those that may name files.
    commands: Vec<OsString>,
    pub rule: Option<OldOrNewArgs>,
    has_released_rule: bool,
    /// Why the given checkpoint is not used.
    starts_over: Option<String>,
}

impl Definition {
    pub fn of_checks(checks: &CrashCheckArgs) -> Self {
        let commands = [&checks.check, &checks.server, &checks.compare.observe];
        Definition {
            options: format!("{checks:?}"),
            commands: commands.into_iter().flatten().map(OsString::from).collect(),
            ..Definition::default()
        }
    }

    pub fn of_test(args: &TestArgs) -> Self {
        let mut commands = Self::of_checks(&args.checks).commands;
        commands.extend(args.program.iter().cloned());
        commands.extend(args.setup.iter().map(OsString::from));
        commands.extend(args.copy.paths.iter().map(OsString::from));
        let disks = &args.storage.disks;
        let options = (&args.checks, &args.program, &args.setup, &args.copy, disks);
        // Stored checkpoints must still match, so the text changes only with these options.
        let home = if args.home.is_recorded { "home" } else { "" };
        let acks = String::from_iter(args.acks.texts.iter().map(|text| format!("{text:?}")));
        Definition {
            options: format!("{options:?}{home}{acks}"),
            commands,
            ..Definition::default()
        }
    }

    /// Adds the rule of `--old-or-new`, if that is the check.
    pub fn with_rule(mut self, rule: Option<&OldOrNewArgs>) -> Self {
        self.rule = rule.cloned();
        self
    }

    /// Takes the rule of 0.1.0 if that version has stopped the search. It allowed backups and
    /// ignored no cache, and its verdicts hold for no stricter rule.
    fn adopt_released_rule(&mut self, earlier: &ResumeFile) {
        if let Some(rule @ OldOrNewArgs { caches: None, .. }) = &mut self.rule
            && earlier.options == hash(&self.options)
        {
            (rule.allow_backups, rule.caches) = (true, Some(Vec::new()));
            self.has_released_rule = true;
        }
    }

    pub fn note(&self) -> Option<String> {
        let note = "an earlier version began this search, so it keeps that version's rule, which \
                    is now --allow-backups. Start again without --resume for the stricter one";
        let of_rule = self.has_released_rule.then(|| note.to_owned());
        of_rule.or_else(|| self.starts_over.clone())
    }

    fn hash(&self) -> String {
        match &self.rule {
            Some(rule) if !self.has_released_rule => hash(&format!("{}{rule:?}", self.options)),
            _ => hash(&self.options),
        }
    }

    pub fn files(&self) -> Result<BTreeMap<String, String>, Error> {
        named_files(&self.commands, |name| std::env::var(name).ok())
    }
}

fn hash(options: &str) -> String {
    hex(xxh3_64(options.as_bytes()))
}

/// The absolute paths that this command writes, with the files behind its standard streams.
#[allow(clippy::disallowed_methods)] // The command line's own files are real.
fn outputs(args: &SearchArgs) -> Vec<PathBuf> {
    let reports = [&args.json.path, &args.junit.path, &args.html];
    let named = reports.into_iter().flatten().chain([&args.out]);
    let streams = ["/proc/self/fd/1", "/proc/self/fd/2"].map(std::fs::read_link);
    let all = named.map(std::path::absolute).chain(streams);
    all.flatten().collect()
}

#[derive(Serialize, Deserialize)]
pub struct ResumeFile {
    resume: u32,
    pub recording_file: PathBuf,
    recording: String,
    options: String,
    files: BTreeMap<String, String>,
    search: Resume,
    /// `None` if the check runs no command, and in a file of version 0.1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    dependencies: Option<Dependencies>,
}

impl ResumeFile {
    pub fn given(args: &SearchArgs, options: &mut Definition) -> Result<Option<Self>, Error> {
        let Some(path) = &args.resume else {
            return Ok(None);
        };
        let file =
            Self::parse(&files::read_text(path)?).map_err(|what| Error::in_file(path, what))?;
        let refuse = |what: &str| {
            let advice = "so its verdicts may not hold; start again without --resume";
            Err(Error::in_file(path, format!("{what}, {advice}")))
        };
        options.adopt_released_rule(&file);
        if file.options != options.hash() {
            return refuse("that search had another program or other options for the check");
        }
        let now = options.files()?;
        let mut names = now.keys().chain(file.files.keys());
        if let Some(name) = names.find(|name| now.get(*name) != file.files.get(*name)) {
            return refuse(&format!("{name} has changed since that search"));
        }
        let doubt = match &file.dependencies {
            _ if options.rule.is_some() => None,
            None => Some("the checkpoint does not say which files its check has read".to_owned()),
            Some(dependencies) => (dependencies.first_change(&outputs(args)))
                .map(|what| format!("{what} has changed since the earlier search began")),
        };
        options.starts_over = doubt.map(|why| format!("the search started over, because {why}"));
        Ok(options.starts_over.is_none().then_some(file))
    }

    /// The dependencies of a search that has resumed `earlier`. `None` if its check runs no command.
    pub fn dependencies(
        earlier: Option<&Self>,
        inputs: &Inputs,
        options: &Definition,
        args: &SearchArgs,
    ) -> Result<Option<Dependencies>, Error> {
        if options.rule.is_some() {
            return Ok(None);
        }
        if args.sandbox.no_sandbox {
            let why = "with --no-sandbox, a change of the check's files would go unnoticed";
            return Err(Error::Other(why.to_owned()));
        }
        let earlier = earlier.and_then(|file| file.dependencies.as_ref());
        Dependencies::of(inputs, earlier, &outputs(args)).map(Some)
    }

    fn parse(text: &str) -> Result<Self, String> {
        #[derive(Deserialize)]
        struct Version {
            resume: u32,
        }
        let bad = |error| format!("not a file for --resume: {error}");
        match serde_json::from_str::<Version>(text).map_err(bad)?.resume {
            FORMAT => serde_json::from_str(text).map_err(bad),
            other => Err(format!(
                "it has format {other}, and this version reads {FORMAT}"
            )),
        }
    }

    pub fn search_of(&self, recording: &Recording) -> Result<Resume, Error> {
        if self.recording != hex(recording.fingerprint()) {
            let what = "--resume: that search was of another recording";
            return Err(Error::Other(what.to_owned()));
        }
        Ok(self.search.clone())
    }

    /// Returns the path of the new file.
    pub fn save(
        search: Resume,
        dependencies: Option<Dependencies>,
        recording: &Recording,
        recording_file: &Path,
        options: &Definition,
        dir: &Path,
    ) -> Result<PathBuf, Error> {
        let file = ResumeFile {
            resume: FORMAT,
            recording_file: recording_file.to_owned(),
            recording: hex(recording.fingerprint()),
            options: options.hash(),
            files: options.files()?,
            search,
            dependencies,
        };
        let text =
            serde_json::to_string(&file).map_err(|error| Error::in_file(recording_file, error))?;
        // Named by its contents: shards and other checks of one recording each have their own.
        let path = dir.join(format!("{:016x}.resume", xxh3_64(text.as_bytes())));
        let mut stream = Sink::file(&path)?.into_private_stream()?;
        stream.put(text)?;
        stream.finish()?;
        Ok(path)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn format_1_is_read_and_written() {
        for text in [
            include_str!("../../tests/golden/resume-1.json"),
            include_str!("../../tests/golden/resume-1-dependencies.json"),
            include_str!("../../tests/golden/resume-1-next-runs.json"),
            include_str!("../../tests/golden/resume-1-skips-nothing.json"),
        ] {
            let file = ResumeFile::parse(text).unwrap();
            assert_eq!(serde_json::to_string(&file).unwrap(), text.trim_end());
        }
        let newer = ResumeFile::parse(r#"{"resume":2}"#).err().unwrap();
        assert!(newer.contains("format 2"), "{newer}");
    }
}
