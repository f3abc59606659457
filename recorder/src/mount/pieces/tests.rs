//! Kernels that show less than usual, imitated by a directory in place of `/proc`.
#![allow(clippy::disallowed_methods)] // Real files.

use super::*;

/// No real thread has this ID.
const THREAD: u32 = i32::MAX as u32;
const BEGINS: Role = Role::Begins(Completion::CallReturns);
const UNSEEN: Role = Role::Begins(Completion::Unseen);
const CONTINUES: Role = Role::Continues { stack: None };

struct FakeProc {
    dir: tempfile::TempDir,
    threads: Threads,
    pieces: Pieces,
    end: u64,
    flags: i32,
}

impl FakeProc {
    fn new() -> FakeProc {
        let dir = tempfile::tempdir().unwrap();
        let proc = FakeProc {
            threads: Threads::new(dir.path()),
            dir,
            pieces: Pieces::default(),
            end: 0,
            flags: 0,
        };
        proc.show("stat", "9 (a) b) S 1 9 9 0 -1 4194304 0");
        proc.show("maps", "");
        proc
    }

    fn show(&self, name: &str, text: &str) {
        let dir = self.dir.path().join(format!("{THREAD}/task/{THREAD}"));
        std::fs::create_dir_all(&dir).unwrap();
        std::fs::write(dir.join(name), text).unwrap();
    }

    fn enter_pwrite(&self, len: u64) {
        let number = libc::SYS_pwrite64;
        let line = format!("{number} 0x3 0x1 {len:#x} {:#x} 0x0 0x0 0x1 0x1", self.end);
        self.show("syscall", &line);
    }

    fn write<const N: usize>(&mut self, lengths: [u64; N]) -> [Role; N] {
        lengths.map(|len| {
            let piece = Piece {
                thread: THREAD,
                ino: INodeNo(2),
                offset: self.end,
                len,
                flags: self.flags,
            };
            self.end += len;
            self.pieces.add(&self.threads, piece)
        })
    }
}

#[test]
fn a_visible_call_needs_no_io_counts() {
    let mut proc = FakeProc::new();
    proc.enter_pwrite(1000);
    assert_eq!(proc.write([41, 900, 59]), [BEGINS, CONTINUES, CONTINUES]);
    // This call is cut short, and the next one writes the rest.
    proc.enter_pwrite(1000);
    assert_eq!(proc.write([400]), [BEGINS]);
    proc.enter_pwrite(600);
    assert_eq!(proc.write([600]), [BEGINS]);
}

#[test]
fn io_counts_tell_hidden_calls_apart() {
    let mut proc = FakeProc::new();
    for count in ["syscw: 1", "syscw: 2"] {
        proc.show("io", count);
        assert_eq!(proc.write([41, 59]), [BEGINS, CONTINUES]);
    }
}

#[test]
fn hidden_calls_stay_apart_without_io_counts() {
    assert_eq!(FakeProc::new().write([1000, 1000]), [BEGINS, BEGINS]);
}

#[test]
fn io_counts_prove_nothing_in_a_process_with_aio() {
    let mut proc = FakeProc::new();
    proc.show("io", "syscw: 1");
    proc.show("maps", "1000-2000 rw-s 00000000 00:13 7 /[aio] (deleted)");
    assert_eq!(proc.write([1000, 1000]), [BEGINS, BEGINS]);
    proc.flags = libc::O_DIRECT;
    assert_eq!(proc.write([512, 512]), [UNSEEN, UNSEEN]);
}

#[test]
fn the_writes_of_a_worker_stay_apart_if_its_queue_is_unreadable() {
    let mut proc = FakeProc::new();
    proc.show("io", "syscw: 0");
    proc.show("stat", "9 (iou-wrk-8) S 1 8 8 0 -1 4210768 0");
    proc.show(
        "maps",
        "1000-2000 rw-s 10000000 00:10 7 anon_inode:[io_uring]",
    );
    assert_eq!(proc.write([1000, 1000]), [UNSEEN, UNSEEN]);
}
