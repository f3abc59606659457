//! A run can't use the System V objects that are older than the test. They belong to other programs.

use std::fs;
use std::sync::LazyLock;

use libc::c_int;

use super::Denial;
use crate::Call;

#[derive(Clone, Copy, PartialEq)]
enum Kind {
    SharedMemory,
    Semaphores,
    MessageQueue,
}

struct Object {
    kind: Kind,
    key: c_int,
    id: c_int,
}

static FOREIGN: LazyLock<Vec<Object>> = LazyLock::new(|| {
    let tables = [
        (Kind::SharedMemory, "/proc/sysvipc/shm"),
        (Kind::Semaphores, "/proc/sysvipc/sem"),
        (Kind::MessageQueue, "/proc/sysvipc/msg"),
    ];
    let mut objects = Vec::new();
    for (kind, path) in tables {
        // A kernel without these objects has no such file.
        let table = fs::read_to_string(path).unwrap_or_default();
        objects.extend(table.lines().filter_map(|line| {
            let mut numbers = line.split_whitespace().map(|word| word.parse().ok());
            let (key, id) = (numbers.next()??, numbers.next()??);
            Some(Object { kind, key, id })
        }));
    }
    objects
});

/// To be called before the first run. Later objects are taken to be the runs' own.
pub fn note_foreign_objects() {
    LazyLock::force(&FOREIGN);
}

pub fn check(call: Call) -> Result<(), Denial> {
    let [first, second, third] = [0, 1, 2].map(|index| call.args[index] as c_int);
    let find = |kind, is_meant: &dyn Fn(&Object) -> bool| {
        (FOREIGN.iter()).find(|object| object.kind == kind && is_meant(object))
    };
    let has_id = |object: &Object| object.id == first;
    // The operations on semaphores and queues are too frequent to hold, so their IDs are kept back.
    let has_key = |flags: c_int| {
        move |object: &Object| {
            object.key == first && first != libc::IPC_PRIVATE && flags & libc::IPC_EXCL == 0
        }
    };
    let changes = |command| [libc::IPC_RMID, libc::IPC_SET].contains(&command);
    let found = match call.number {
        libc::SYS_shmat => find(Kind::SharedMemory, &has_id),
        libc::SYS_shmctl if changes(second) => find(Kind::SharedMemory, &has_id),
        libc::SYS_semget => find(Kind::Semaphores, &has_key(third)),
        libc::SYS_semctl if changes(third) => find(Kind::Semaphores, &has_id),
        libc::SYS_msgget => find(Kind::MessageQueue, &has_key(second)),
        libc::SYS_msgctl if changes(second) => find(Kind::MessageQueue, &has_id),
        _ => None,
    };
    let Some(Object { kind, id, .. }) = found else {
        return Ok(());
    };
    let name = match kind {
        Kind::SharedMemory => "shared memory",
        Kind::Semaphores => "semaphore set",
        Kind::MessageQueue => "message queue",
    };
    Err(Denial::Refused(format!("the System V {name} {id}")))
}
