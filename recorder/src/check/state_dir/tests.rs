//! Whatever a check does to its files, the next state must look as if it were written anew.

use std::fs::{File, FileTimes};
use std::os::unix::fs::{FileExt, MetadataExt, PermissionsExt, symlink};
use std::time::{Duration, UNIX_EPOCH};

use afterimage_disk::disk::{Profile, Stat};
use proptest::prelude::*;
use rustix::fs::{SeekFrom, XattrFlags};
use tempfile::TempDir;

use super::*;
use crate::layout::lay_out;
use crate::recording::{Detail, Existing, FileId, Node, Recording, finished};

/// A file's length, and runs of one byte in it: offset, length, byte.
type Content = (u64, Vec<(u64, usize, u8)>);

/// The files `a/f` and `b/f`, each with this content. `a` has enough others before `f` to be moved
/// as a whole, and one after it.
fn recording((len, runs): &Content) -> Recording {
    let mut recording = Recording::default();
    let mut extents = Vec::new();
    for (offset, count, byte) in runs.iter().filter(|run| run.0 + run.1 as u64 <= *len) {
        let start = recording.data.len();
        recording.data.resize(start + count, *byte);
        extents.push((*offset, start..start + count));
    }
    let mut stat = Stat::default();
    (stat.atime, stat.mtime) = ((1000, 1), (2000, 2));
    let mut details = Vec::new();
    for (file, dir) in [(FileId(0), "a"), (FileId(1), "b")] {
        let (len, extents) = (*len, extents.clone());
        for (path, mode, node) in [
            (dir.to_owned(), 0o755, Node::Dir),
            (format!("{dir}/f"), 0o644, Node::File { file, len, extents }),
        ] {
            recording.before.push(Existing { path, mode, node });
        }
        details.push(Detail::File { at: 0, file, stat });
    }
    let names = (0..reuse::DIRECTORY_FILES_MIN).map(|number| format!("a/{number}"));
    for (file, path) in (2..).map(FileId).zip(names.chain(["a/g".to_owned()])) {
        let (mode, len, extents) = (0o644, 0, Vec::new());
        let node = Node::File { file, len, extents };
        recording.before.push(Existing { path, mode, node });
        details.push(Detail::File { at: 0, file, stat });
    }
    recording.details = details;
    recording.auto_da_alloc = true;
    recording
}

fn usual() -> Content {
    (40_000, vec![(0, 5000, 1), (20_000, 100, 2)])
}

/// All that a check can see, except inode numbers and the times of directories and of status changes.
fn describe(dir: &Path) -> Vec<String> {
    let mut lines = Vec::new();
    for entry in fs::read_dir(dir).unwrap() {
        let (entry, mut names) = (entry.unwrap(), [0; 256]);
        let (path, of) = (entry.path(), entry.metadata().unwrap());
        let names = rustix::fs::llistxattr(&path, &mut names).ok();
        let rights = (of.mode(), of.uid(), of.gid(), of.nlink());
        let mut line = format!("{:?} {rights:?} {names:?}", entry.file_name());
        if of.is_dir() {
            line += &format!("{:?}", describe(&path));
        } else {
            let (file, bytes) = (File::open(&path).unwrap(), fs::read(&path).unwrap());
            let data = |block| rustix::fs::seek(&file, SeekFrom::Data(block * 4096)).ok();
            let data: Vec<_> = (0..of.len().div_ceil(4096)).map(data).collect();
            let runs = bytes.chunk_by(PartialEq::eq).map(|run| (run[0], run.len()));
            let times = (of.accessed().unwrap(), of.modified().unwrap());
            line += &format!("{times:?} {data:?} {:?}", runs.collect::<Vec<_>>());
        }
        lines.push(line);
    }
    lines
}

struct Job {
    files: StateDir,
    root: TempDir,
    states: u32,
}

impl Job {
    fn new() -> Self {
        let root = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir());
        Job {
            files: StateDir::new(/* check_lives_on */ false),
            root: root.unwrap(),
            states: 0,
        }
    }

    fn write(&mut self, content: &Content) -> PathBuf {
        let recording = recording(content);
        let disk = finished(&recording, Profile::EXT4_ORDERED).unwrap();
        self.states += 1;
        let dir = self.root.path().join(self.states.to_string());
        let rights = recording.rights();
        self.files
            .write(&disk, &disk.entries(), &rights, &dir)
            .unwrap();
        dir
    }

    fn fresh(&self, content: &Content) -> Vec<String> {
        let recording = recording(content);
        let disk = finished(&recording, Profile::EXT4_ORDERED).unwrap();
        let dir = tempfile::tempdir_in(self.root.path()).unwrap();
        lay_out(&disk, &recording.rights(), dir.path()).unwrap();
        describe(dir.path())
    }
}

fn for_writing(dir: &Path) -> File {
    let mut options = File::options();
    options
        .read(true)
        .write(true)
        .open(dir.join("a/f"))
        .unwrap()
}

#[allow(unsafe_code)] // There is no other way to map a file.
fn map(dir: &Path) -> memmap2::MmapMut {
    // SAFETY: nothing shortens the file, and the test is about who else changes it.
    let map = unsafe { memmap2::MmapMut::map_mut(&for_writing(dir)) }.unwrap();
    // After a read, tmpfs does not notice a store, and keeps the file's times.
    assert_eq!(std::hint::black_box(map[0]), 1);
    map
}

type Act<'a> = &'a dyn Fn(&Path) -> io::Result<()>;

#[test]
fn nothing_that_a_check_does_reaches_the_next_state() {
    let chmod = |path: PathBuf| fs::set_permissions(path, fs::Permissions::from_mode(0o700));
    let acts: [(&str, Act<'_>); 18] = [
        ("read", &|dir| fs::read(dir.join("a/f")).map(drop)),
        ("write", &|dir| for_writing(dir).write_all_at(b"x", 9)),
        ("fill", &|dir| for_writing(dir).write_all_at(b"x", 30_000)),
        ("zeros", &|dir| for_writing(dir).write_all_at(&[0], 9000)),
        ("truncate", &|dir| for_writing(dir).set_len(7)),
        ("append", &|dir| for_writing(dir).write_all_at(b"x", 50_000)),
        ("map", &|dir| {
            map(dir)[0] = 9;
            Ok(())
        }),
        ("times", &|dir| {
            let times = FileTimes::new().set_accessed(UNIX_EPOCH + Duration::from_secs(5));
            File::open(dir.join("a/f"))?.set_times(times)
        }),
        ("chmod", &|dir| {
            chmod(dir.join("a/f")).and(chmod(dir.join("a")))
        }),
        ("xattr", &|dir| {
            // Not every filesystem has them.
            let _ = rustix::fs::setxattr(dir.join("a/f"), "user.a", b"", XattrFlags::empty());
            Ok(())
        }),
        ("link", &|dir| {
            fs::hard_link(dir.join("a/f"), dir.with_file_name("kept"))
        }),
        ("add", &|dir| fs::write(dir.join("a/new"), "new")),
        ("swap", &|dir| {
            for_writing(dir).write_all_at(b"x", 9)?;
            let flags = rustix::fs::RenameFlags::EXCHANGE;
            Ok(rustix::fs::renameat_with(
                CWD,
                dir.join("a"),
                CWD,
                dir.join("b"),
                flags,
            )?)
        }),
        ("rename and back", &|dir| {
            fs::rename(dir.join("a/9"), dir.join("a/x"))?;
            fs::rename(dir.join("a/x"), dir.join("a/9"))
        }),
        ("xattr of a directory", &|dir| {
            let _ = rustix::fs::setxattr(dir.join("a"), "user.a", b"", XattrFlags::empty());
            Ok(())
        }),
        ("other directories", &|dir| {
            fs::create_dir_all(dir.join("a/new/inner"))?;
            fs::remove_file(dir.join("a/g"))?;
            fs::rename(dir.join("b"), dir.join("a/g"))
        }),
        ("a look-alike, and no event", &|dir| {
            fs::rename(dir.join("b"), dir.join("old"))?;
            fs::create_dir(dir.join("b"))?;
            let (old, new) = (
                dir.join("old/f").metadata()?,
                File::create(dir.join("b/f"))?,
            );
            new.set_len(old.len())?;
            let times = FileTimes::new().set_accessed(old.accessed()?);
            new.set_times(times.set_modified(old.modified()?))
        }),
        ("remove", &|dir| fs::remove_dir_all(dir)),
    ];
    for (name, act) in acts {
        let mut job = Job::new();
        job.write(&usual());
        act(&job.write(&usual())).expect(name);
        job.files.touched();
        assert_eq!(
            describe(&job.write(&usual())),
            job.fresh(&usual()),
            "{name}"
        );
    }
}

#[test]
fn a_file_that_is_still_open_or_mapped_is_not_reused() {
    let mut job = Job::new();
    let mut mapped = map(&job.write(&usual()));
    let open = for_writing(&job.write(&usual()));
    let dir = job.write(&usual());
    mapped[0] = 9;
    open.write_all_at(b"x", 1).unwrap();
    assert_eq!(describe(&dir), job.fresh(&usual()));
}

#[test]
fn files_that_a_check_has_moved_away_stay_there() {
    let mut job = Job::new();
    let (dir, kept) = (job.write(&usual()), job.root.path().join("kept"));
    fs::rename(dir.join("a"), &kept).unwrap();
    symlink(&kept, dir.join("a")).unwrap();
    job.write(&usual());
    assert!(kept.join("f").exists());
}

#[test]
fn a_reused_file_is_the_same_inode_and_is_still_watched() {
    let mut job = Job::new();
    let inodes =
        |dir: &Path| ["a", "a/f", "b/f"].map(|path| dir.join(path).metadata().unwrap().ino());
    let first = job.write(&usual());
    let before = inodes(&first);
    for_writing(&first).write_all_at(b"x", 9).unwrap();
    let dir = job.write(&usual());
    assert_eq!(inodes(&dir), before);
    assert!(!first.exists());
    assert_eq!(job.files.touched().unwrap().opened, Some(Vec::new()));
    let link = job.root.path().join("link");
    symlink(dir.join("b"), &link).unwrap();
    fs::read(link.join("f")).unwrap();
    let opened = job.files.touched().unwrap().opened.unwrap();
    let paths: Vec<_> = opened.iter().map(|id| &job.files.files[id].path).collect();
    assert_eq!(paths, ["b/f"]);
}

/// It may keep what it has read, by inode number.
#[test]
fn a_check_that_lives_on_is_taken_to_know_what_it_has_opened_before() {
    let mut job = Job::new();
    job.files.check_lives_on = true;
    let first = job.write(&usual());
    fs::read(first.join("a/f")).unwrap();
    let old_dir = File::open(first.join("a")).unwrap();
    for _ in 0..2 {
        job.write(&usual());
        assert_eq!(job.files.touched().unwrap().opened.unwrap().len(), 1);
    }
    assert_eq!(old_dir.metadata().unwrap().nlink(), 0, "it is not reused");
}

fn contents() -> impl Strategy<Value = Content> {
    let offset = prop_oneof![0..150_000u64, (0..36u64).prop_map(|block| block * 4096)];
    let run = (
        offset.clone(),
        prop_oneof![1..9000usize, Just(70_000)],
        0..3u8,
    );
    (offset, prop::collection::vec(run, 0..8))
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn a_patched_file_equals_a_new_one(first in contents(), second in contents()) {
        let mut job = Job::new();
        job.write(&first);
        prop_assert_eq!(describe(&job.write(&second)), job.fresh(&second));
    }
}
