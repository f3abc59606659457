//! The notes of a recording that other code looks for, or that both back ends make.

use std::fmt;

use crate::recording::Recording;

macro_rules! notes {
    ($($name:ident = $stored:literal,)*) => {
        #[derive(Debug, Clone, Copy, PartialEq)]
        pub enum Note { $($name),* }

        const STORED: &[(Note, &str)] = &[$((Note::$name, $stored)),*];
    };
}

/// How the stored note on each refused call begins.
const REFUSED: &str = "refused: ";

// A recording stores a note as a text that begins like this. So the table is part of the file
// format: add rows, and change none.
notes! {
    LateOutput = "the program collects what it prints, so its promises count too late: have it flush each line",
    LateMap = "a memory map is seen only when the kernel writes it back",
    UnknownRange = "an msync may have been taken for a sync of the whole file",
    OrderedBatch = "writes with O_DSYNC that were submitted together count as durable in the order of their batch",
    Uncollected = "the program went on before it had collected the completion of an asynchronous write \
        (io_submit). The write counts as complete, but on a real disk an acknowledgement, a sync or \
        another operation may overtake it",
    UnseenCompletion = "asynchronous writes or syncs (io_uring, AIO) count as complete at once: whether \
        the program waits for them before it acknowledges or syncs is not seen",
    LargeMap = "ptrace sees the stores to a memory map of over 16 MiB too late: after the writes that follow them",
    Ptrace = "recorded with ptrace",
    OnlyLibcSyncs = "without seccomp, sync_file_range, syncfs and sync are not seen unless libc makes them",
    UnseenSyncs = "sync_file_range, syncfs and sync are not seen on this machine",
    NameNotUtf8 = "refused: a name that is not UTF-8",
    TargetNotUtf8 = "refused: a symbolic link whose target is not UTF-8",
    Device = "refused: a device file",
    LinkToSpecial = "refused: a hard link to what is not a regular file",
    Whiteout = "refused: a rename that leaves a whiteout",
    ExtendedAttribute = "refused: the extended attribute",
    Outside = "refused: a change outside of the recorded directory",
    IoUring = "refused: io_uring, whose requests ptrace can't see",
    Libaio = "refused: libaio (io_setup), whose requests ptrace can't see",
    Original = "refused: a change of your own files:",
    Elsewhere = "not tested: the changes of files outside of the recorded directory:",
    CrossDevice = "a rename failed with EXDEV, because the recorded directory is a \
        filesystem of its own. If the program then copies the file, a finding may not apply where both \
        directories are on one filesystem. The other directory:",
    Tmpdir = "the program renames files from or to $TMPDIR, so it was run again with one on the \
        tested disk. To test it with two filesystems, set TMPDIR to another, such as /dev/shm",
    NeedsTerminal = "the program needs a terminal, and its recorded output is none. Use its batch \
        mode, or give it a terminal: script -qec 'PROGRAM' /dev/null",
    NoTerminal = "the program's output was recorded, so it was not a terminal. If the program needs \
        one, test script -qec 'PROGRAM' /dev/null",
    Home = "the recorded directory was the program's home (--home)",
    RealHome = "the program has changed files in your home directory. With --home, it gets a home on \
        the tested disk instead",
    NoData = "not tested, because they hold no data (--allow-write): the changes of files outside of \
        the recorded directory:",
    Hidden = "not seen: which files a process has changed that hides its memory, as after a change of \
        user or when its program is not readable",
    TempFile = "the program has the temporary file ",
    Foreign = "not seen: which files a 32-bit program has changed outside of the recorded directory",
    Survivors = "some processes of the program had not ended 3 s after its exit, and were killed",
    Ack = "acknowledgements are the lines with this text (--ack):",
}

impl Note {
    pub fn decode(stored: &str) -> Option<Note> {
        let row = STORED.iter().find(|(_, start)| stored.starts_with(start));
        row.map(|(note, _)| *note)
    }

    pub fn all_of(recording: &Recording) -> impl Iterator<Item = Note> {
        recording.notes.keys().filter_map(|it| Note::decode(it))
    }

    /// Whether the program may lose data in a way that the recording does not show.
    pub fn hides_states(self) -> bool {
        use Note::*;
        match self {
            LateOutput | LateMap | LargeMap | UnknownRange | OrderedBatch | Original
            | CrossDevice | Uncollected | UnseenCompletion | Elsewhere | Hidden | Foreign => true,
            Ptrace | OnlyLibcSyncs | UnseenSyncs | NameNotUtf8 | TargetNotUtf8 | Device
            | LinkToSpecial | Whiteout | ExtendedAttribute | Outside | IoUring | Libaio
            | NoData | Tmpdir | NeedsTerminal | NoTerminal | Home | RealHome | TempFile
            | Survivors | Ack => false,
        }
    }

    /// What the user can do about a note that [hides states](Self::hides_states).
    pub fn remedy(self) -> &'static str {
        use Note::*;
        match self {
            LateMap | UnknownRange => "use --recorder ptrace",
            LargeMap => "use --recorder fuse",
            Hidden => "make the program readable, or run the test with CAP_SYS_PTRACE",
            Foreign => "use a 64-bit build, or accept that with --no-sandbox",
            OrderedBatch | Uncollected | UnseenCompletion => {
                "use --recorder ptrace, which makes the program fall back to ordinary calls"
            }
            _ => "keep the program's files and temporary files in the recorded directory",
        }
    }

    /// Whether ordinary runs have it, so that only a verbose report shows it.
    pub fn is_routine(self) -> bool {
        matches!(
            self,
            Note::Ptrace | Note::ExtendedAttribute | Note::Home | Note::IoUring | Note::Survivors
        )
    }
}

impl fmt::Display for Note {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(STORED[*self as usize].1)
    }
}

/// A clause on the calls that have failed only because they were recorded, if these notes name any.
pub fn refusals<'a>(notes: impl Iterator<Item = &'a String>) -> Option<String> {
    let refused = notes.filter_map(|stored| match Note::decode(stored) {
        Some(Note::CrossDevice) => Some(stored.clone()),
        Some(Note::IoUring | Note::Libaio) => Some(format!("{stored}, so try --recorder fuse")),
        _ => stored.starts_with(REFUSED).then(|| stored.clone()),
    });
    let refused = Vec::from_iter(refused).join("; ");
    (!refused.is_empty()).then(|| format!("the recorder may be the cause ({refused})"))
}

/// Whether this note of a recording means that no search of it can be complete.
pub fn leaves_out(note: &str) -> bool {
    Note::decode(note).is_some_and(Note::hides_states)
}
