use super::*;
use crate::call::Session;

#[derive(Default)]
struct Last(Vec<u8>);

impl StateMachine for Last {
    fn apply(&mut self, _: Index, command: &[u8]) -> Vec<u8> {
        std::mem::replace(&mut self.0, command.to_vec())
    }
    fn query(&self, _: &[u8]) -> Vec<u8> {
        self.0.clone()
    }
    fn snapshot(&self) -> Box<dyn SnapshotSource> {
        Box::new(Cursor::new(self.0.clone()))
    }
    fn reset(&mut self) {
        self.0.clear();
    }
    fn restore(&mut self, piece: &[u8]) {
        self.0.extend(piece);
    }
    fn restored(&mut self) -> Result<(), String> {
        Ok(())
    }
}

fn machine() -> Machine {
    let addresses = Arc::new(Addresses::new(BTreeMap::new()));
    let cluster = Arc::new(Cluster::new(NodeId(1)));
    Machine::new(
        User::Plain(Box::new(Last::default()), None),
        addresses,
        cluster,
    )
}

fn snapshot(machine: &Machine) -> Vec<u8> {
    let (mut frozen, mut bytes) = (machine.snapshot(), Vec::new());
    while frozen.read(&mut bytes, 3) {}
    bytes
}

fn restore(bytes: &[u8], piece_len: usize) -> Result<Machine, String> {
    let mut machine = machine();
    machine.reset();
    for piece in bytes.chunks(piece_len) {
        machine.restore(piece);
    }
    machine.restored().map(|()| machine)
}

fn in_session(client: u64, sequence: u64) -> Command<'static> {
    Command::InSession(Session { client, sequence }, b"user")
}

const UPGRADE: Command = Command::Upgrade {
    cluster_id: 9,
    sessions_max: 2,
};

/// These bytes are on users' disks, and must never change.
const SNAPSHOT_V1: &[u8] = b"\x06\0\0\0\x01\x07\x03h:1user";
const SNAPSHOT_V2: &[u8] =
    b"\xff\xff\xff\xff\x02\x0c\0\0\0\x01\x07\x03h:1\x09\x02\x01\x05\x06\x07user";

#[test]
#[rustfmt::skip]
fn commands_and_snapshots_keep_their_format() {
    let log: [(Command, &[u8], &[u8]); 7] = [
        (Command::User(b"user"), b"\0user", b""),
        (Command::Address(NodeId(7), "h:1"), b"\x01\x07\0\0\0\0\0\0\0h:1", b""),
        (Command::ClusterId(9), b"\x02\x09\0\0\0\0\0\0\0", b""),
        (UPGRADE, b"\x03\x09\0\0\0\0\0\0\0\x02\0\0\0\0\0\0\0", b""),
        (Command::Register(5), b"\x04\x05\0\0\0\0\0\0\0", b"\x01"),
        (Command::Renew(5), b"\x05\x05\0\0\0\0\0\0\0", b"\x01"),
        (in_session(5, 6), b"\x06\x05\0\0\0\0\0\0\0\x06\0\0\0\0\0\0\0user", b"user\0"),
    ];
    let mut machine = machine();
    for (index, (command, golden, answer)) in (1..).zip(log) {
        assert_eq!(command.encode(), golden);
        assert_eq!(Command::decode(golden), Some(command));
        if command == UPGRADE {
            assert_eq!(snapshot(&machine), SNAPSHOT_V1);
        }
        assert_eq!(machine.apply(Index(index), golden), answer);
    }
    assert_eq!(snapshot(&machine), SNAPSHOT_V2);
}

#[test]
fn a_snapshot_is_restored_from_pieces_of_any_size() {
    for (golden, cluster_id) in [(SNAPSHOT_V1, None), (SNAPSHOT_V2, Some(9))] {
        for size in 1..=golden.len() {
            let machine = restore(golden, size).unwrap();
            assert_eq!(machine.ask(b"").unwrap(), b"user");
            assert_eq!(machine.addresses.get(NodeId(7)).unwrap(), "h:1");
            assert_eq!(machine.cluster.id(), cluster_id);
            assert_eq!(snapshot(&machine), golden);
        }
        for len in 0..golden.len() - b"user".len() {
            assert!(restore(&golden[..len], 1).is_err(), "truncated to {len}");
        }
    }
    let newer = restore(b"\xff\xff\xff\xff\x03 and more", 1).err().unwrap();
    assert!(newer.contains("version 3"), "{newer}");
}

#[test]
fn the_least_recently_used_session_expires_for_good() {
    use Outcome::*;
    let log = [
        (Command::Register(5), Registered),
        (Command::Register(6), Registered),
        (in_session(6, 1), Applied),
        (in_session(6, 1), Forgotten),
        (Command::Renew(5), Registered),
        (Command::Register(7), Registered),
        (in_session(6, 1), Expired),
        (Command::Renew(6), Expired),
        (in_session(6, 2), Expired),
        (in_session(5, 3), Applied),
        (in_session(5, 2), Forgotten),
        (Command::Register(8), Registered),
        (in_session(7, 1), Expired),
    ];
    for restore_at in 0..log.len() {
        let mut machine = machine();
        machine.apply(Index(1), &UPGRADE.encode());
        for (n, (command, expected)) in log.into_iter().enumerate() {
            if n == restore_at {
                machine = restore(&snapshot(&machine), 5).unwrap();
            }
            let mut answer = machine.apply(Index(2 + n as u64), &command.encode());
            assert_eq!(Outcome::pop(&mut answer), Some(expected), "{command:?}");
        }
    }
}

#[test]
fn a_marker_begins_as_the_entry_of_a_cluster_id_does() {
    let golden = b"\x02\x09\0\0\0\0\0\0\0c";
    assert_eq!(Command::Compare(9).encode(), golden);
    assert_eq!(Command::decode(golden), Some(Command::Compare(9)));
    assert_eq!(Command::decode(&golden[..9]), Some(Command::ClusterId(9)));
}
