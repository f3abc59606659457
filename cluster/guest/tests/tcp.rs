//! TCP between two machines, which run the steps of `programs/tcp.c`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use afterimage_disk::rng::SimRng;
use afterimage_guest::{Packet, PacketKind};
use afterimage_prerequisites::require;

use crate::support::{Node, compiled, program};

const SERVER: usize = 0;
const CLIENT: usize = 1;
const SECOND_US: u64 = 1_000_000;
const RESET: &str = "receive: Connection reset by peer";
const TIMED_OUT: &str = "receive: Connection timed out";

struct Pair {
    executable: PathBuf,
    nodes: [Node; 2],
    now_us: u64,
    /// By the time of arrival, and then in the order of sending.
    in_flight: BTreeMap<(u64, usize), Packet>,
    sent: Vec<Packet>,
    /// The delay of each copy of a packet that arrives.
    delays_us: Box<dyn FnMut() -> Vec<u64>>,
    is_partitioned: bool,
}

impl Pair {
    fn new(server: &str, client: &str) -> Result<Pair, String> {
        Pair::seeded(1, server, client)
    }

    fn seeded(seed: u64, server: &str, client: &str) -> Result<Pair, String> {
        let mut pair = Pair {
            executable: compiled("tcp")?,
            nodes: [1, 2].map(|number| Node::new(number, seed)),
            now_us: 0,
            in_flight: BTreeMap::new(),
            sent: Vec::new(),
            delays_us: Box::new(|| vec![1000]),
            is_partitioned: false,
        };
        pair.start(SERVER, server);
        pair.run_until_us(SECOND_US / 10);
        pair.start(CLIENT, client);
        Ok(pair)
    }

    /// A pair at second 1, whose steps follow a handshake.
    fn connected(server: &str, client: &str) -> Result<Pair, String> {
        let mut pair = Pair::new(
            &format!("listen accept {server}"),
            &format!("connect {client}"),
        )?;
        pair.run_until(1);
        Ok(pair)
    }

    fn start(&mut self, node: usize, steps: &str) {
        let steps = Vec::from_iter(steps.split_whitespace());
        self.nodes[node].now_us = self.now_us;
        self.nodes[node]
            .start(&program(&self.executable, &steps))
            .unwrap();
    }

    fn cut_power(&mut self, node: usize) {
        self.nodes[node].machine.cut_power(self.now_us).unwrap();
    }

    fn deliver(&mut self, packet: Packet) {
        let node = usize::from(packet.to().octets()[3]) - 1;
        self.nodes[node].machine.receive(self.now_us, packet);
    }

    /// The time of the next event, and the node that runs unless a packet arrives.
    fn next(&self) -> Option<(u64, Option<usize>)> {
        let nodes = self.nodes.iter().enumerate();
        let wakes =
            nodes.filter_map(|(at, it)| Some((it.machine.next_wake_us(it.is_paused)?, Some(at))));
        wakes
            .chain(self.in_flight.keys().next().map(|it| (it.0, None)))
            .min()
    }

    fn run_until_us(&mut self, end_us: u64) {
        while let Some((due_us, node)) = self.next().filter(|it| it.0 < end_us) {
            self.now_us = self.now_us.max(due_us);
            let Some(node) = node else {
                let (_, packet) = self.in_flight.pop_first().unwrap();
                if !self.is_partitioned {
                    self.deliver(packet);
                }
                continue;
            };
            for packet in self.nodes[node].step(self.now_us).unwrap() {
                for delay_us in (self.delays_us)() {
                    self.in_flight
                        .insert((self.now_us + delay_us, self.sent.len()), packet.clone());
                }
                self.sent.push(packet);
            }
        }
        self.now_us = end_us;
    }

    fn run_until(&mut self, second: u64) {
        self.run_until_us(second * SECOND_US);
    }

    /// Runs until both machines are quiet, and compares all that their programs have printed.
    #[track_caller]
    fn ends_with(&mut self, server: &[&str], client: &[&str]) {
        self.run_until_us(self.now_us + 10_000 * SECOND_US);
        for (node, lines) in self.nodes.iter().zip([server, client]) {
            assert_eq!([&node.stdout[..], &node.stderr].concat(), lines);
        }
        assert_eq!(self.next(), None);
    }

    fn count(&self, kind: PacketKind) -> usize {
        self.sent.iter().filter(|it| it.kind() == kind).count()
    }
}

#[test]
fn bytes_arrive_whole_and_in_order_despite_loss_duplicates_and_reordering() {
    for seed in 0..20 {
        let mut pair = require!(Pair::seeded(
            seed,
            "listen accept answer=5 pieces=100000 sleep=9 receive=700000 pieces=300000",
            "connect ask=5 pieces=600000 shutdown receive=700000",
        ));
        let mut rng = SimRng::new(seed, "network");
        pair.delays_us = Box::new(move || {
            let copies = [0, 1, 1, 1, 1, 2, 3][rng.next_u64() as usize % 7];
            (0..copies)
                .map(|_| rng.next_u64() % (1000 << (seed % 10)))
                .collect()
        });
        pair.ends_with(&["received 600000"], &["received 400000"]);
        let bytes: usize = pair.sent.iter().map(|it| it.payload().len()).sum();
        assert!(bytes > 1_000_090, "nothing was sent again");
    }
}

#[test]
fn a_transfer_larger_than_the_window_waits_for_no_timer() {
    let mut pair = require!(Pair::new(
        "listen accept receive=4000000",
        "connect send=4000000"
    ));
    pair.run_until_us(SECOND_US / 4);
    assert_eq!(pair.nodes[SERVER].stdout, ["received 4000000"]);
}

#[test]
fn some_seeds_split_long_messages_and_none_splits_a_short_one() {
    let mut reads = BTreeSet::new();
    for seed in 0..16 {
        let client = format!(
            "connect {}",
            "send=500 sleep=1 send=48000 sleep=1 ".repeat(4)
        );
        let mut pair = require!(Pair::seeded(seed, "listen accept reads", &client));
        pair.run_until(20);
        let lines = &pair.nodes[SERVER].stdout;
        assert_eq!(lines.iter().filter(|line| *line == "500").count(), 4);
        let total: usize = lines
            .iter()
            .map(|line| line.parse::<usize>().unwrap())
            .sum();
        assert_eq!(total, 4 * 48_500);
        reads.insert(lines.len());
    }
    assert!(reads.first() == Some(&8) && reads.len() > 2, "{reads:?}");
}

#[test]
fn the_seed_chooses_how_much_a_first_send_takes() {
    let mut taken = BTreeSet::new();
    for seed in 0..16 {
        let mut pair = require!(Pair::seeded(
            seed,
            "listen accept reads",
            "connect offer=500000"
        ));
        pair.run_until(1);
        taken.insert(pair.nodes[CLIENT].stdout[0].clone());
    }
    assert_eq!(Vec::from_iter(taken), ["46080", "500000", "87040"]);
}

#[test]
fn a_small_send_buffer_waits_for_no_delayed_acknowledgement() {
    let mut pair = require!(Pair::new(
        "listen accept receive=200000",
        "connect send-buffer=4096 send=200000"
    ));
    pair.run_until_us(SECOND_US / 4);
    assert_eq!(pair.nodes[SERVER].stdout, ["received 200000"]);
    assert!(
        pair.sent
            .iter()
            .all(|packet| packet.payload().len() <= 8192)
    );
}

#[test]
fn time_wait_lasts_a_minute_unless_the_power_is_cut() {
    let mut pair = require!(Pair::connected("", "receive=1"));
    pair.start(SERVER, "sleep=58 listen time sleep=2 listen time");
    pair.ends_with(
        &["listen: Address already in use", "58 s", "60 s"],
        &["received 0"],
    );

    let mut pair = require!(Pair::connected("", "receive=1"));
    pair.cut_power(SERVER);
    pair.start(SERVER, "listen");
    pair.ends_with(&[], &["received 0"]);
}

#[test]
fn a_repeated_syn_makes_one_connection() {
    let mut pair = require!(Pair::new(
        "listen=5 accept receive=9 accept time",
        "connect sleep=1 send=2"
    ));
    pair.delays_us = Box::new(|| vec![1000, 1500]);
    pair.ends_with(&["received 2"], &[]);
    // The second answer is reset, so it is not sent again.
    assert_eq!(pair.count(PacketKind::Connect), 3);
}

#[test]
fn a_request_and_its_reply_take_two_packets() {
    let mut pair = require!(Pair::connected("answer=100", "ask=100"));
    pair.ends_with(&[], &[]);
    assert_eq!(pair.count(PacketKind::Data), 200);
    assert!(pair.count(PacketKind::Ack) <= 3);
}

#[test]
fn after_a_partition_data_waits_for_the_next_retransmission() {
    let mut pair = require!(Pair::connected(
        "receive=9 time",
        "sleep=2 send=4 sleep=5 send=5 receive=1"
    ));
    pair.is_partitioned = true;
    pair.run_until(10);
    pair.is_partitioned = false;
    // The sixth retransmission comes 12.6 s after the write.
    pair.ends_with(&["received 9", "15 s"], &["received 0"]);
    assert_eq!(pair.count(PacketKind::Data), 7);
    // The first retransmission after the second write also has new bytes.
    let data = pair.sent.iter().filter(|it| it.kind() == PacketKind::Data);
    let new = data.filter(|packet| !packet.is_repeated());
    assert_eq!(Vec::from_iter(new.map(|it| it.payload().len())), [4, 9]);
}

#[test]
fn a_silent_peer_times_out_when_linux_would_give_up() {
    for (steps, lines) in [
        (
            "send=1 receive=1 time send=1",
            &[TIMED_OUT, "927 s", "send: Broken pipe"][..],
        ),
        (
            "user-timeout=20 send=1 receive=1 time",
            &[TIMED_OUT, "22 s"],
        ),
        ("keep-alive=10 receive=1 time", &[TIMED_OUT, "16 s"]),
        (
            "keep-alive=10 user-timeout=30 receive=1 time",
            &[TIMED_OUT, "30 s"],
        ),
        ("connect time", &["connect: Connection timed out", "129 s"]),
        ("receive=1", &[]),
    ] {
        let mut pair = require!(Pair::connected("receive=1", &format!("sleep=2 {steps}")));
        pair.cut_power(SERVER);
        pair.ends_with(&[], lines);
    }
}

#[test]
fn answered_probes_keep_an_idle_connection_alive() {
    let mut pair = require!(Pair::connected(
        "sleep=105 send=1",
        "keep-alive=10 receive=1"
    ));
    pair.ends_with(&[], &["received 1"]);
    assert!(pair.count(PacketKind::Ack) > 20);
}

#[test]
fn a_kill_closes_a_connection_or_resets_it_if_data_is_unread() {
    for (sent, line) in [(0, "received 0"), (1, RESET)] {
        let mut pair = require!(Pair::connected(
            "sleep=9",
            &format!("send={sent} receive=1 connect time")
        ));
        pair.nodes[SERVER].machine.kill(pair.now_us).unwrap();
        pair.ends_with(&[], &[line, "connect: Connection refused", "1 s"]);
    }
}

#[test]
fn a_closed_connection_holds_its_port_until_it_expires() {
    let mut pair = require!(Pair::connected("", "sleep=500"));
    pair.start(SERVER, "listen sleep=61 listen time");
    pair.ends_with(&["listen: Address already in use", "61 s"], &[]);
}

#[test]
fn a_rebooted_machine_resets_its_old_connections() {
    let mut pair = require!(Pair::connected(
        "receive=1",
        "sleep=2 send=1 receive=1 connect send=7"
    ));
    pair.cut_power(SERVER);
    pair.run_until(5);
    pair.start(SERVER, "listen accept receive=9");
    pair.ends_with(&["received 7"], &[RESET]);
}

#[test]
fn old_packets_neither_enter_a_connection_on_the_same_ports_nor_make_a_new_one() {
    let mut pair = require!(Pair::new("listen accept receive=9", "connect=5000 send=7"));
    pair.run_until(1);
    assert_eq!(pair.nodes[SERVER].stdout, ["received 7"]);
    let old = pair.sent.clone();
    pair.cut_power(SERVER);
    pair.cut_power(CLIENT);
    pair.start(SERVER, "listen accept receive=9 accept time");
    pair.start(CLIENT, "sleep=1 connect=5000 sleep=5 send=2");
    pair.run_until(3);
    for packet in old {
        pair.deliver(packet);
    }
    pair.ends_with(&["received 2"], &[]);
}

#[test]
fn a_reset_fault_reaches_both_ends_and_spares_local_connections() {
    let mut pair = require!(Pair::connected("receive=1", "receive=1"));
    pair.nodes[SERVER].machine.reset_connections(pair.now_us);
    pair.ends_with(&[RESET], &[RESET]);

    let mut pair = require!(Pair::new(
        "listen connect sleep=2 send=3 accept receive=3",
        ""
    ));
    pair.run_until(1);
    pair.nodes[SERVER].machine.reset_connections(pair.now_us);
    pair.ends_with(&["received 3"], &[]);
    assert!(pair.sent.is_empty());
}

#[test]
fn a_paused_reader_blocks_the_writer_and_a_probe_finds_the_reopened_window() {
    let mut pair = require!(Pair::connected(
        "receive=2000000",
        "sleep=2 send-buffer=200000 send-timeout=3 send=2000000 time send-timeout=0 send=1",
    ));
    pair.nodes[SERVER].is_paused = true;
    // Longer than a silent peer is given.
    pair.run_until(2000);
    assert_eq!(pair.nodes[CLIENT].exit, None);
    (pair.nodes[SERVER].is_paused, pair.is_partitioned) = (false, true);
    pair.run_until(2001);
    pair.is_partitioned = false;
    pair.ends_with(&["received 662145"], &["sent only 662144", "5 s"]);
}

#[test]
fn a_full_backlog_delays_a_connection() {
    let mut pair = require!(Pair::new(
        "listen=1 sleep=5 accept sleep=9",
        "connect connect time connect time"
    ));
    pair.ends_with(&[], &["0 s", "7 s"]);
}

#[test]
fn other_protocols_are_refused_by_name() {
    let mut node = Node::new(1, 1);
    let lines = node.output(&program(&require!(compiled("tcp")), &["raw"]));
    assert_eq!(lines, ["raw: Address family not supported by protocol"]);
    assert_eq!(node.refused, ["sockets of family 2, type 3 and protocol 1"]);
}

#[test]
fn a_datagram_is_one_packet_without_an_answer() {
    let mut pair = require!(Pair::new(
        "udp-bind receive=9",
        "udp-connect send=3 sleep=1 send=4"
    ));
    pair.ends_with(&["received 3"], &[]);
    assert_eq!(pair.sent.len(), 2);
    assert!(pair.sent[0].to_string().starts_with("UDP"));
}
