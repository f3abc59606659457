//! Through the C interfaces of the system's shared libraries. A process ends without closing its store.
#![allow(unsafe_code, reason = "these are C libraries")]

use std::ffi::{CStr, c_char, c_int, c_uint, c_void};
use std::ptr::null_mut;

use afterimage_disk::explore::Outcome;

use crate::{Mode, Opened, PUTS, assert_finds, assert_passes, explore, sample};

type Handle = *mut c_void;
type Message = *mut c_char;

/// LevelDB raises a smaller write buffer to this.
const MEMTABLE_BYTES: usize = 64 << 10;

fn checked<T>(call: impl FnOnce(&mut Message) -> T) -> Result<T, String> {
    let mut message = null_mut();
    let result = call(&mut message);
    if message.is_null() {
        return Ok(result);
    }
    // SAFETY: a failed call leaves a C string.
    Err(unsafe { CStr::from_ptr(message) }.to_string_lossy().into())
}

/// The two libraries' functions differ only in their prefix.
macro_rules! lsm_store {
    ($name:ident, $lib:literal) => {
        fn $name(mode: Mode) -> Opened {
            #[link(name = $lib)]
            unsafe extern "C" {
                #[link_name = concat!($lib, "_options_create")]
                fn options() -> Handle;
                #[link_name = concat!($lib, "_options_set_create_if_missing")]
                fn create(of: Handle, on: u8);
                #[link_name = concat!($lib, "_options_set_write_buffer_size")]
                fn memtable(of: Handle, bytes: usize);
                #[link_name = concat!($lib, "_readoptions_create")]
                fn read_options() -> Handle;
                #[link_name = concat!($lib, "_writeoptions_create")]
                fn write_options() -> Handle;
                #[link_name = concat!($lib, "_writeoptions_set_sync")]
                fn sync(of: Handle, on: u8);
                #[link_name = concat!($lib, "_open")]
                fn open(with: Handle, dir: *const c_char, error: &mut Message) -> Handle;
                #[link_name = concat!($lib, "_get")]
                fn get(
                    db: Handle,
                    with: Handle,
                    key: &u8,
                    one: usize,
                    len: &mut usize,
                    error: &mut Message,
                ) -> Handle;
                #[link_name = concat!($lib, "_put")]
                fn put(
                    db: Handle,
                    with: Handle,
                    key: &u8,
                    one: usize,
                    value: *const u8,
                    len: usize,
                    error: &mut Message,
                );
            }
            // SAFETY: these are the signatures of the library's `c.h`, and no handle is freed.
            unsafe {
                let (options, reads, writes) = (options(), read_options(), write_options());
                create(options, 1);
                memtable(options, MEMTABLE_BYTES);
                sync(writes, (mode == Mode::Durable).into());
                let db = checked(|error| open(options, c"/sim".as_ptr(), error))?;
                let mut found = Vec::new();
                for key in 1..=PUTS {
                    let value = checked(|error| get(db, reads, &key, 1, &mut 0, error))?;
                    found.extend((!value.is_null()).then_some(key));
                }
                let put = move |key| {
                    // The search for a missing sync takes minutes among 64 KiB of unsynced writes.
                    let value = vec![
                        key;
                        if mode == Mode::Durable {
                            MEMTABLE_BYTES
                        } else {
                            8
                        }
                    ];
                    Ok(checked(|error| {
                        put(db, writes, &key, 1, value.as_ptr(), value.len(), error)
                    })?)
                };
                Ok((found, Box::new(put)))
            }
        }
    };
}

lsm_store!(leveldb, "leveldb");
lsm_store!(rocksdb, "rocksdb");

#[test]
fn leveldb_keeps_only_synced_writes() {
    assert_passes(&sample(|| leveldb(Mode::Durable)));
    assert_finds(&sample(|| leveldb(Mode::Buffered)), &["is lost"]);
}

#[test]
fn rocksdb_keeps_only_synced_writes() {
    assert_passes(&sample(|| rocksdb(Mode::Durable)));
    assert_finds(&sample(|| rocksdb(Mode::Buffered)), &["is lost"]);
}

#[repr(C)]
struct Value(usize, *const u8);

#[link(name = "lmdb")]
unsafe extern "C" {
    fn mdb_env_create(env: &mut Handle) -> c_int;
    fn mdb_env_open(env: Handle, dir: *const c_char, flags: c_uint, mode: c_uint) -> c_int;
    fn mdb_txn_begin(env: Handle, parent: Handle, flags: c_uint, txn: &mut Handle) -> c_int;
    fn mdb_txn_commit(txn: Handle) -> c_int;
    fn mdb_dbi_open(txn: Handle, name: *const c_char, flags: c_uint, dbi: &mut c_uint) -> c_int;
    fn mdb_get(txn: Handle, dbi: c_uint, key: &Value, value: &mut Value) -> c_int;
    fn mdb_put(txn: Handle, dbi: c_uint, key: &Value, value: &Value, flags: c_uint) -> c_int;
}

const MDB_NOSYNC: c_uint = 0x1_0000;
const MDB_WRITEMAP: c_uint = 0x8_0000;

fn lmdb(flags: c_uint) -> Opened {
    let ok = |code| -> Outcome { Ok((code == 0).then_some(()).ok_or(format!("error {code}"))?) };
    let (mut env, mut txn, mut dbi) = (null_mut(), null_mut(), 0);
    // SAFETY: these are the signatures of `lmdb.h`, and a transaction is used only until its commit.
    unsafe {
        ok(mdb_env_create(&mut env))?;
        ok(mdb_env_open(env, c"/sim".as_ptr(), flags, 0o644))?;
        ok(mdb_txn_begin(env, null_mut(), 0, &mut txn))?;
        ok(mdb_dbi_open(txn, null_mut(), 0, &mut dbi))?;
        let has = |key: &u8| mdb_get(txn, dbi, &Value(1, key), &mut Value(0, null_mut())) == 0;
        let found = (1..=PUTS).filter(has).collect();
        ok(mdb_txn_commit(txn))?;
        let put = move |key: u8| {
            ok(mdb_txn_begin(env, null_mut(), 0, &mut txn))?;
            ok(mdb_put(txn, dbi, &Value(1, &key), &Value(1, &key), 0))?;
            ok(mdb_txn_commit(txn))
        };
        Ok((found, Box::new(put)))
    }
}

#[test]
fn lmdb_keeps_only_synced_writes() {
    for map in [0, MDB_WRITEMAP] {
        assert_passes(&explore(|| lmdb(map)));
        assert_finds(&explore(|| lmdb(map | MDB_NOSYNC)), &[]);
    }
}
