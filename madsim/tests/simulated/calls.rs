//! Random calls of `fs`, which is `tokio::fs` or ours: see `same_as_tokio.rs`.

use std::fmt::Debug;
use std::io::{self, IoSlice, SeekFrom};
use std::path::{Path, PathBuf};

use afterimage_disk::rng::SimRng;
use tokio::io::{AsyncReadExt, AsyncSeekExt, AsyncWriteExt};

use super::fs::{self, DirBuilder, File};

const NAMES: [&str; 7] = ["a", "b", "c", "a/x", "d", "d/e", "d/e/f"];

pub const ON_PATHS: [&str; 18] = [
    "write",
    "read",
    "read_to_string",
    "copy",
    "rename",
    "hard_link",
    "remove_file",
    "create_dir",
    "create_dir_all",
    "DirBuilder",
    "remove_dir",
    "remove_dir_all",
    "read_dir",
    "metadata",
    "symlink_metadata",
    "set_permissions",
    "try_exists",
    "canonicalize",
];

pub const ON_FILES: [&str; 14] = [
    "write_some",
    "write_all",
    "write_vectored",
    "flush",
    "shutdown",
    "read_some",
    "read_to_end",
    "seek",
    "set_len",
    "sync_all",
    "sync_data",
    "len",
    "try_clone",
    "max_buf_size",
];

/// One line for each call, with its result.
pub async fn run(root: &Path, seed: u64) -> Vec<String> {
    let mut rng = SimRng::new(seed, "calls");
    let mut lines = Vec::new();
    for _ in 0..40 {
        for _ in 0..4 {
            let (call, name, to) = (rng.pick(&ON_PATHS), rng.pick(&NAMES), rng.pick(&NAMES));
            let result = on_paths(call, root, root.join(name), root.join(to), &mut rng).await;
            lines.push(format!("{call} {name} {to}: {result}"));
        }
        let name = rng.pick(&NAMES);
        let path = root.join(name);
        let opened = open(&path, &mut rng).await;
        lines.push(format!("open {name}: {}", text(kind_only(&opened))));
        let Ok(mut file) = opened else { continue };
        if file.metadata().await.unwrap().is_dir() {
            lines.push(format!("sync {name}: {}", text(file.sync_all().await)));
            continue;
        }
        for _ in 0..15 {
            let call = rng.pick(&ON_FILES);
            let result = on_file(call, &mut file, &mut rng).await;
            lines.push(format!("{call} {name}: {result}"));
        }
        // This waits for the last write, which would otherwise race with what follows.
        drop(file.into_std().await);
        lines.push(format!("then {name}: {}", text(fs::read(path).await)));
    }
    lines
}

async fn open(path: &Path, rng: &mut SimRng) -> io::Result<File> {
    match rng.below(6) {
        0 => File::open(path).await,
        1 => File::create(path).await,
        2 => File::create_new(path).await,
        _ => {
            let mut options = File::options();
            options.read(rng.below(4) > 0).write(rng.below(4) > 0);
            options
                .append(rng.below(4) == 0)
                .truncate(rng.below(4) == 0);
            options
                .create(rng.below(2) == 0)
                .create_new(rng.below(8) == 0);
            options.mode(0o644).custom_flags(0).open(path).await
        }
    }
}

async fn on_paths(call: &str, root: &Path, path: PathBuf, to: PathBuf, rng: &mut SimRng) -> String {
    match call {
        "write" => text(fs::write(path, bytes(rng)).await),
        "read" => text(fs::read(path).await),
        "read_to_string" => text(fs::read_to_string(path).await),
        "copy" => text(fs::copy(path, to).await),
        "rename" => text(fs::rename(path, to).await),
        "hard_link" => text(fs::hard_link(path, to).await),
        "remove_file" => text(fs::remove_file(path).await),
        "create_dir" => text(fs::create_dir(path).await),
        "create_dir_all" => text(fs::create_dir_all(path).await),
        "DirBuilder" => {
            let mut builder = DirBuilder::new();
            builder.recursive(rng.below(2) == 0).mode(0o755);
            text(builder.create(path).await)
        }
        "remove_dir" => text(fs::remove_dir(path).await),
        "remove_dir_all" => text(fs::remove_dir_all(path).await),
        "read_dir" => text(entries(&path).await),
        "metadata" => {
            let metadata = fs::metadata(path).await;
            text(metadata.map(|found| found.is_file().then_some(found.len())))
        }
        "symlink_metadata" => text(fs::symlink_metadata(path).await.map(|found| found.is_dir())),
        "set_permissions" => match fs::metadata(&path).await {
            Ok(found) => text(fs::set_permissions(path, found.permissions()).await),
            Err(_) => text(fs::read_link(path).await),
        },
        "try_exists" => text(fs::try_exists(path).await),
        "canonicalize" => {
            let found = fs::canonicalize(path).await;
            text(found.map(|path| path.strip_prefix(root).unwrap().to_owned()))
        }
        _ => unreachable!("{call}"),
    }
}

async fn on_file(call: &str, file: &mut File, rng: &mut SimRng) -> String {
    match call {
        "write_some" => text(file.write(&bytes(rng)).await),
        "write_all" => text(file.write_all(&bytes(rng)).await),
        "write_vectored" => {
            let (first, second) = (bytes(rng), bytes(rng));
            let both = [IoSlice::new(&first), IoSlice::new(&second)];
            text(file.write_vectored(&both).await)
        }
        "flush" => text(file.flush().await),
        "shutdown" => text(file.shutdown().await),
        "read_some" => {
            let mut buf = bytes(rng);
            text(file.read(&mut buf).await.map(|len| buf[..len].to_vec()))
        }
        "read_to_end" => {
            let mut buf = Vec::new();
            text(file.read_to_end(&mut buf).await.map(|_| buf))
        }
        "seek" => {
            let (to, by) = (rng.below(40), rng.below(40) as i64 - 30);
            let all = [
                SeekFrom::Start(to),
                SeekFrom::Current(by),
                SeekFrom::End(by),
            ];
            text(file.seek(*rng.pick(&all)).await)
        }
        "set_len" => text(file.set_len(rng.below(60)).await),
        "sync_all" => text(file.sync_all().await),
        "sync_data" => text(file.sync_data().await),
        "len" => text(file.metadata().await.map(|found| found.len())),
        "try_clone" => text(file.try_clone().await.map(|clone| *file = clone)),
        "max_buf_size" => {
            let before = file.max_buf_size();
            file.set_max_buf_size(rng.between(8, 40) as usize);
            text(Ok(before))
        }
        _ => unreachable!("{call}"),
    }
}

async fn entries(dir: &Path) -> io::Result<Vec<(PathBuf, Option<u64>)>> {
    let (mut entries, mut found) = (fs::read_dir(dir).await?, Vec::new());
    while let Some(entry) = entries.next_entry().await? {
        assert_eq!(entry.path(), dir.join(entry.file_name()));
        let len = entry.metadata().await?.len();
        let len = entry.file_type().await?.is_file().then_some(len);
        found.push((entry.file_name().into(), len));
    }
    found.sort();
    Ok(found)
}

fn bytes(rng: &mut SimRng) -> Vec<u8> {
    let len = *rng.pick(&[0, 1, 5, 17, 30]);
    (0..len).map(|_| rng.between(97, 122) as u8).collect()
}

fn kind_only<T>(result: &io::Result<T>) -> io::Result<()> {
    result
        .as_ref()
        .map(drop)
        .map_err(|error| error.kind().into())
}

fn text(result: io::Result<impl Debug>) -> String {
    format!("{:?}", result.map_err(|error| error.kind()))
}
