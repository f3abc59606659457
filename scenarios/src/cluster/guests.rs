//! Gives the simulator the machines of `afterimage-guest`. Neither crate knows the other.

use std::any::Any;
use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use afterimage_disk::disk::SimFs;
use afterimage_disk::recording::Frame;
use afterimage_guest::__private::{
    ASSERTIONS_PATH, Conditions, Core, Event, Machine, Packet, PacketKind, Program, Setup, Stream,
};
use afterimage_sim::__private::{
    CoreFile, Guest, GuestEvent, GuestFactory, GuestPacket, GuestResult, GuestRole, SegmentKind,
};

use super::file::MachineCommand;
use super::host_files::search_path;

/// Where adapters find the Python module.
const MODULE_DIR: &str = "/run/afterimage/python";

fn program(command: &MachineCommand, dir: &Path) -> Result<Program, String> {
    let (line, name) = (command.line, &command.args[0]);
    let place = if name.contains('/') {
        format!("from {}", dir.display())
    } else if let Some(path) = command.env.get("PATH") {
        format!("on the PATH of `env`, {path:?}")
    } else {
        "on the PATH".to_owned()
    };
    let defaults = [
        ("PATH", &*search_path()),
        ("HOME", "/tmp"),
        ("PYTHONUNBUFFERED", "1"),
        ("ANTITHESIS_SDK_LOCAL_OUTPUT", ASSERTIONS_PATH),
    ]
    .map(|(name, value)| (name.to_owned(), value.to_owned()));
    let mut env = BTreeMap::from_iter(defaults.into_iter().chain(command.env.clone()));
    if command.is_adapter {
        let own = env.remove("PYTHONPATH").map(|path| path + ":");
        env.insert(
            "PYTHONPATH".to_owned(),
            own.unwrap_or_default() + MODULE_DIR,
        );
    }
    Ok(Program {
        executable: command
            .executable(name, dir)
            .ok_or_else(|| format!("line {line}: no executable `{name}` is found {place}"))?,
        args: command.args.clone(),
        env: env.into_iter().collect(),
        working_dir: dir.to_owned(),
    })
}

pub fn factory(
    commands: &[MachineCommand],
    runbook: &[MachineCommand],
    dir: &Path,
) -> Result<Box<dyn GuestFactory>, String> {
    let hosts = Vec::from_iter(
        commands
            .iter()
            .map(|it| (it.role.to_string(), it.role.address())),
    );
    let mut machines = Vec::new();
    for command in commands {
        let mut files = Vec::new();
        if command.is_adapter {
            let path = Path::new(MODULE_DIR).join("afterimage_adapter.py");
            files.push((path, include_str!("afterimage_adapter.py")));
        }
        let mut visible = command.visible_paths(dir);
        for other in runbook.iter().filter(|it| it.role == command.role) {
            visible.extend(other.visible_paths(dir));
        }
        visible.sort();
        visible.dedup();
        let setup = Setup {
            host_name: command.role.to_string(),
            address: command.role.address(),
            hosts: hosts.clone(),
            data_dir: command.data_dir.clone(),
            visible,
            files,
            cpus: 1,
            seed: 0,
            traces_calls: false,
        };
        machines.push((setup, program(command, dir)?));
    }
    let runbook = runbook.iter().map(|command| program(command, dir));
    Ok(Box::new(Machines {
        machines,
        runbook: runbook.collect::<Result<_, _>>()?,
    }))
}

#[derive(Debug)]
struct Machines {
    machines: Vec<(Setup, Program)>,
    runbook: Arc<[Program]>,
}

impl GuestFactory for Machines {
    fn create(&self, index: usize, seed: u64, cpus: u32, traces_calls: bool) -> Box<dyn Guest> {
        let (setup, program) = self.machines[index].clone();
        Box::new(LinuxGuest {
            machine: Machine::new(Setup {
                cpus,
                seed,
                traces_calls,
                ..setup
            }),
            program,
            runbook: self.runbook.clone(),
            chosen: None,
        })
    }
}

struct LinuxGuest {
    machine: Machine,
    program: Program,
    runbook: Arc<[Program]>,
    chosen: Option<usize>,
}

impl Guest for LinuxGuest {
    fn start(&mut self, now_us: u64, disk: &SimFs) -> GuestResult<()> {
        let program = self.chosen.map_or(&self.program, |it| &self.runbook[it]);
        Ok(self.machine.start(now_us, program, disk)?)
    }

    fn choose_program(&mut self, program: Option<usize>) {
        self.chosen = program;
    }

    fn run(
        &mut self,
        now_us: u64,
        is_paused: bool,
        clock_ahead_ms: i64,
        disk_us: &mut dyn FnMut(bool) -> u64,
    ) -> GuestResult<Vec<GuestEvent>> {
        let events = self.machine.run(
            now_us,
            &mut Conditions {
                is_paused,
                clock_ahead_ms,
                disk_us,
            },
        )?;
        let convert = |event| match event {
            Event::Sent(packet) => GuestEvent::Sent(Box::new(TcpPacket(packet))),
            Event::Line(Stream::Stdout, line) => GuestEvent::Stdout(line),
            Event::Line(Stream::Stderr, line) => GuestEvent::Stderr(line),
            Event::Line(Stream::Assertions, line) => GuestEvent::Assertion(line),
            Event::Exited(status) => GuestEvent::Exited(status),
            Event::Refused(name) => GuestEvent::Refused(name),
            Event::Call(call) => GuestEvent::Call(call),
        };
        Ok(events.into_iter().map(convert).collect())
    }

    fn next_wake_us(&self, is_paused: bool) -> Option<u64> {
        self.machine.next_wake_us(is_paused)
    }

    fn receive(&mut self, now_us: u64, packet: &dyn GuestPacket) {
        let TcpPacket(packet) = (packet as &dyn Any)
            .downcast_ref()
            .expect("another of these machines has sent it");
        self.machine.receive(now_us, packet.clone());
    }

    fn write_input(&mut self, now_us: u64, text: &str) {
        self.machine.write_input(now_us, text);
    }

    fn kill(&mut self, now_us: u64) -> GuestResult<()> {
        Ok(self.machine.kill(now_us)?)
    }

    fn cut_power(&mut self, now_us: u64) -> GuestResult<()> {
        Ok(self.machine.cut_power(now_us)?)
    }

    fn reset_connections(&mut self, now_us: u64) -> bool {
        self.machine.reset_connections(now_us)
    }

    fn move_syncs(&mut self, end_us: &dyn Fn(u64) -> u64) {
        self.machine.move_syncs(end_us);
    }

    fn stall_thread(&mut self, now_us: u64, choice: u64, for_us: u64) {
        self.machine.stall_thread(now_us, choice, for_us);
    }

    fn end_stalls(&mut self) {
        self.machine.end_stalls();
    }

    fn take_stalled(&mut self) -> Option<String> {
        self.machine.take_stalled()
    }

    fn calls(&self) -> u64 {
        self.machine.calls()
    }

    fn describe_loop(&self) -> String {
        self.machine.describe_loop()
    }

    fn keep_cores(&mut self, prefix: PathBuf) {
        self.machine.keep_cores(prefix);
    }

    fn cores(&self, role: GuestRole) -> Vec<CoreFile> {
        let convert = |Core { path, program, end }| CoreFile {
            role,
            path,
            program,
            end,
        };
        self.machine.cores().into_iter().map(convert).collect()
    }

    fn find_sites(&mut self) {
        self.machine.find_sites();
    }

    fn site_of(&self, operation: u64) -> Option<u64> {
        self.machine.site_of(operation)
    }

    fn stacks(&self) -> BTreeMap<u64, Vec<Frame>> {
        self.machine.stacks()
    }

    fn data_dir(&self) -> &Path {
        self.machine.data_dir()
    }

    fn file_mode(&self, file: u64) -> u32 {
        self.machine.file_mode(file)
    }

    fn digest(&self) -> u64 {
        self.machine.digest()
    }
}

#[derive(Debug)]
struct TcpPacket(Packet);

impl GuestPacket for TcpPacket {
    fn to(&self) -> Ipv4Addr {
        self.0.to()
    }

    fn kind(&self) -> SegmentKind {
        match self.0.kind() {
            PacketKind::Connect => SegmentKind::Connect,
            PacketKind::Data => SegmentKind::Data,
            PacketKind::Close => SegmentKind::Close,
            PacketKind::Reset => SegmentKind::Reset,
            PacketKind::Ack => SegmentKind::Ack,
        }
    }

    fn is_repeated(&self) -> bool {
        self.0.is_repeated()
    }

    fn payload(&self) -> &[u8] {
        self.0.payload()
    }
}
