//! Makes the same random calls with the simulated `std_fs` and with the real `std::fs`, and
//! compares the results.

use std::io::SeekFrom;
use std::path::Path;

use afterimage_disk::disk::SimFs;
use afterimage_disk::std_fs;
use proptest::prelude::*;

use crate::std_fs::{real, simulated};

type Name = &'static str;
/// The number under which the test keeps an open file.
type Slot = usize;

#[derive(Debug, Clone)]
pub enum Call {
    Open(Slot, Name, Flags),
    OpenToRead(Slot, Name),
    Close(Slot),
    Clone(Slot, Slot),
    OnFile(Slot, OnFile),
    Read(Name),
    ReadToString(Name),
    Write(Name, Vec<u8>),
    Copy(Name, Name),
    Rename(Name, Name),
    Link(Name, Name),
    RemoveFile(Name),
    RemoveDir(Name),
    RemoveDirAll(Name),
    CreateDir(Name),
    CreateDirAll(Name),
    ReadDir(Name),
    Metadata(Name),
    Exists(Name),
    Canonicalize(Name),
}

#[derive(Debug, Clone)]
pub struct Flags {
    pub read: bool,
    pub write: bool,
    pub append: bool,
    pub truncate: bool,
    pub create: bool,
    pub create_new: bool,
}

#[derive(Debug, Clone)]
pub enum OnFile {
    Read(usize),
    ReadToEnd,
    ReadExactAt(usize, u64),
    Write(Vec<u8>),
    WriteVectored(Vec<u8>),
    WriteAt(Vec<u8>, u64),
    Seek(SeekFrom),
    SetLen(u64),
    SyncAll,
    SyncData,
    Metadata,
    TryLock,
    TryLockShared,
    Unlock,
}

/// There are few names, so that calls often hit the same one.
const NAMES: [Name; 9] = ["a", "b", "d", "e", "d/a", "d/b", "d/e", "e/d", "d/e/a"];

fn name() -> impl Strategy<Value = Name> {
    let roundabout = vec!["./a", "d/../b", "a/../b", "d/e/../a", "d//./b"];
    prop_oneof![
        5 => prop::sample::select(NAMES.to_vec()),
        1 => prop::sample::select(roundabout),
    ]
}

/// These have no `..`: if both names are wrong, it would change which of them the error is about.
fn two_plain_names() -> impl Strategy<Value = (Name, Name)> {
    let name = || prop::sample::select(NAMES.to_vec());
    (name(), name())
}

fn bytes() -> impl Strategy<Value = Vec<u8>> {
    prop::collection::vec(any::<u8>(), 0..20)
}

prop_compose! {
    fn flags()(
        [read, write, append] in any::<[bool; 3]>(),
        truncate in any::<bool>(),
        create in any::<bool>(),
        create_new in prop::bool::weighted(0.2),
    ) -> Flags {
        Flags { read, write, append, truncate, create, create_new }
    }
}

fn on_file() -> impl Strategy<Value = OnFile> {
    let seek = prop_oneof![
        (0..40u64).prop_map(SeekFrom::Start),
        (-40..40i64).prop_map(SeekFrom::End),
        (-40..40i64).prop_map(SeekFrom::Current),
    ];
    prop_oneof![
        2 => (0..30usize).prop_map(OnFile::Read),
        1 => Just(OnFile::ReadToEnd),
        1 => (0..10usize, 0..30u64).prop_map(|(len, offset)| OnFile::ReadExactAt(len, offset)),
        4 => bytes().prop_map(OnFile::Write),
        1 => bytes().prop_map(OnFile::WriteVectored),
        1 => (bytes(), 0..40u64).prop_map(|(bytes, offset)| OnFile::WriteAt(bytes, offset)),
        2 => seek.prop_map(OnFile::Seek),
        1 => (0..60u64).prop_map(OnFile::SetLen),
        1 => Just(OnFile::SyncAll),
        1 => Just(OnFile::SyncData),
        1 => Just(OnFile::Metadata),
        2 => Just(OnFile::TryLock),
        2 => Just(OnFile::TryLockShared),
        1 => Just(OnFile::Unlock),
    ]
}

fn call() -> impl Strategy<Value = Call> {
    let slot = || 0..3usize;
    prop_oneof![
        6 => (slot(), name(), flags())
            .prop_map(|(slot, name, flags)| Call::Open(slot, name, flags)),
        2 => (slot(), name()).prop_map(|(slot, name)| Call::OpenToRead(slot, name)),
        1 => slot().prop_map(Call::Close),
        1 => (slot(), slot()).prop_map(|(slot, to)| Call::Clone(slot, to)),
        16 => (slot(), on_file()).prop_map(|(slot, call)| Call::OnFile(slot, call)),
        1 => name().prop_map(Call::Read),
        1 => name().prop_map(Call::ReadToString),
        2 => (name(), bytes()).prop_map(|(name, bytes)| Call::Write(name, bytes)),
        1 => (name(), name()).prop_map(|(from, to)| Call::Copy(from, to)),
        4 => two_plain_names().prop_map(|(from, to)| Call::Rename(from, to)),
        1 => two_plain_names().prop_map(|(from, to)| Call::Link(from, to)),
        1 => name().prop_map(Call::RemoveFile),
        1 => name().prop_map(Call::RemoveDir),
        1 => name().prop_map(Call::RemoveDirAll),
        3 => name().prop_map(Call::CreateDir),
        1 => name().prop_map(Call::CreateDirAll),
        1 => name().prop_map(Call::ReadDir),
        1 => name().prop_map(Call::Metadata),
        1 => name().prop_map(Call::Exists),
        1 => name().prop_map(Call::Canonicalize),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 1000,
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn it_answers_as_std_does(calls in prop::collection::vec(call(), 1..60)) {
        // In memory, if there is such a directory: the syncs are real.
        let dir = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir()).unwrap();
        let mut real = real::calls::Caller::new(dir.path());
        std_fs::on(SimFs::new(1).boot(), || {
            std_fs::create_dir("/dir").unwrap();
            let mut simulated = simulated::calls::Caller::new(Path::new("/dir"));
            for (nth, call) in calls.iter().enumerate() {
                let (expected, found) = (real.call(call), simulated.call(call));
                prop_assert_eq!(found, expected, "call {}: {:?}", nth, call);
            }
            prop_assert_eq!(simulated.contents(), real.contents());
            Ok(())
        })?;
    }
}
