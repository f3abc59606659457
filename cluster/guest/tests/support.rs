//! Compiles the programs in `programs`, and drives one machine.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus};
use std::sync::Mutex;

use afterimage_disk::disk::SimFs;
use afterimage_guest::{Conditions, Event, GuestError, Machine, Packet, Program, Setup, Stream};

/// Fails where machines can't run.
pub fn machines() -> Result<(), String> {
    match Node::new(1, 0).start(&shell("")) {
        Err(error @ (GuestError::Namespaces { .. } | GuestError::Ptrace(_))) => {
            Err(error.to_string())
        }
        _ => Ok(()),
    }
}

/// The executable of `programs/NAME.c`. Fails without a compiler, or where machines can't run.
pub fn compiled(name: &'static str) -> Result<PathBuf, String> {
    static BUILT: Mutex<BTreeMap<&str, PathBuf>> = Mutex::new(BTreeMap::new());
    machines()?;
    let compiler = afterimage_prerequisites::program("cc")?;
    let build = || {
        let source = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("tests/programs/{name}.c"));
        let dir = Path::new(env!("CARGO_TARGET_TMPDIR"));
        // Another test process may be running the same program.
        let hash = xxhash_rust::xxh3::xxh3_64(&std::fs::read(&source).unwrap());
        let (binary, scratch) = (
            dir.join(format!("guest-{name}-{hash:x}")),
            tempfile::tempdir_in(dir).unwrap(),
        );
        let new = scratch.path().join(name);
        let status = Command::new(compiler)
            .args(["-Wall", "-Werror", "-pthread", "-o"])
            .args([&new, &source])
            .status();
        assert!(status.unwrap().success());
        assert!(std::fs::hard_link(new, &binary).is_ok() || binary.exists());
        binary
    };
    Ok(BUILT
        .lock()
        .unwrap()
        .entry(name)
        .or_insert_with(build)
        .clone())
}

/// Fails unless the real files of the tests are on ext4, which a machine's disk claims to be.
pub fn ext4() -> Result<(), &'static str> {
    let filesystem = rustix::fs::statfs(env!("CARGO_TARGET_TMPDIR"))
        .unwrap()
        .f_type;
    (filesystem == libc::EXT4_SUPER_MAGIC)
        .then_some(())
        .ok_or("a target directory on ext4")
}

/// Runs `BINARY DIRECTORY CASE` for real and in a machine, and compares what they print.
pub fn assert_as_on_linux(binary: &Path, case: &str) {
    let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let real = Command::new(binary)
        .arg(dir.path())
        .arg(case)
        .output()
        .unwrap();
    assert!(real.status.success(), "{real:?}");
    let real = String::from_utf8(real.stdout).unwrap();
    let simulated = Node::new(1, 1).output(&program(binary, &["/data", case]));
    let differences = real
        .lines()
        .zip(&simulated)
        .filter(|(real, simulated)| real != simulated);
    let differences =
        differences.map(|(real, simulated)| format!("Linux: {real}\nhere:  {simulated}\n"));
    let differences = String::from_iter(differences);
    assert!(differences.is_empty(), "{differences}");
    assert_eq!(real.lines().count(), simulated.len());
}

pub fn program(executable: &Path, args: &[&str]) -> Program {
    let name = executable.to_str().unwrap();
    Program {
        executable: executable.to_owned(),
        args: [&[name], args]
            .concat()
            .into_iter()
            .map(String::from)
            .collect(),
        env: vec![("PATH".into(), "/usr/bin:/bin".into())],
        working_dir: "/".into(),
        container: None,
    }
}

pub fn shell(script: &str) -> Program {
    program(Path::new("/bin/sh"), &["-c", script])
}

/// That of the machine `nNUMBER` at `10.0.0.NUMBER`.
pub fn setup(number: u8, seed: u64) -> Setup {
    let host = |number| (format!("n{number}"), Ipv4Addr::new(10, 0, 0, number));
    Setup {
        host_name: host(number).0,
        address: host(number).1,
        hosts: (1..=3).map(host).collect(),
        data_dir: "/data".into(),
        visible: Vec::new(),
        files: Vec::new(),
        jobs: Vec::new(),
        cpus: 2,
        seed,
        traces_calls: false,
    }
}

/// A machine, its disk, and what its latest program has done.
pub struct Node {
    pub machine: Machine,
    pub disk: SimFs,
    pub now_us: u64,
    pub is_paused: bool,
    pub clock_ahead_ms: i64,
    pub stdout: Vec<String>,
    pub stderr: Vec<String>,
    pub refused: Vec<String>,
    pub has_unwatched_stores: bool,
    pub has_large_maps: bool,
    pub exit: Option<ExitStatus>,
}

impl Node {
    pub fn new(number: u8, seed: u64) -> Node {
        Node::with(setup(number, seed))
    }

    pub fn with(setup: Setup) -> Node {
        Node {
            disk: SimFs::new(setup.seed),
            machine: Machine::new(setup),
            now_us: 0,
            is_paused: false,
            clock_ahead_ms: 0,
            stdout: Vec::new(),
            stderr: Vec::new(),
            refused: Vec::new(),
            has_unwatched_stores: false,
            has_large_maps: false,
            exit: None,
        }
    }

    pub fn start(&mut self, program: &Program) -> Result<(), GuestError> {
        (self.stdout, self.stderr, self.exit) = Default::default();
        self.machine.start(self.now_us, program, &self.disk)
    }

    /// One call of `Machine::run`. A sync takes 5 ms.
    pub fn step(&mut self, now_us: u64) -> Result<Vec<Packet>, GuestError> {
        self.now_us = self.now_us.max(now_us);
        let mut conditions = Conditions {
            is_paused: self.is_paused,
            clock_ahead_ms: self.clock_ahead_ms,
            disk_us: &mut |is_sync| if is_sync { 5000 } else { 20 },
        };
        let mut sent = Vec::new();
        for event in self.machine.run(self.now_us, &mut conditions)? {
            match event {
                Event::Sent(packet) => sent.push(packet),
                Event::Line(Stream::Stdout, line) => self.stdout.push(line),
                Event::Line(_, line) | Event::Call(line) => self.stderr.push(line),
                Event::Exited(status) => self.exit = Some(status),
                Event::JobEnded(number, status) => self.stdout.push(format!("{number}: {status}")),
                Event::Crashed(name, status) => self.stderr.push(format!("{name}: {status}")),
                Event::CaughtCrash(_, signal) => self.stderr.push(format!("caught {signal}")),
                Event::Refused(name) => self.refused.push(name),
                Event::UnwatchedStores => self.has_unwatched_stores = true,
                Event::LargeMaps => self.has_large_maps = true,
                Event::Diagnostic(_) => {}
            }
        }
        Ok(sent)
    }

    /// Runs a program until it exits, waits for ever, or loses its power.
    pub fn run(&mut self, program: &Program) -> Result<(), GuestError> {
        self.start(program)?;
        while self.exit.is_none()
            && !self.disk.crash_fired()
            && let Some(now_us) = self.machine.next_wake_us(self.is_paused)
        {
            self.step(now_us)?;
        }
        Ok(())
    }

    /// Runs the program that has been started, up to a time.
    pub fn run_until_ms(&mut self, end_ms: u64) {
        let is_due = |now_us: &u64| *now_us < end_ms * 1000;
        while let Some(now_us) = self.machine.next_wake_us(self.is_paused).filter(is_due) {
            self.step(now_us).unwrap();
        }
        self.now_us = end_ms * 1000;
    }

    /// The lines of a program that must succeed.
    #[track_caller]
    pub fn output(&mut self, program: &Program) -> Vec<String> {
        self.run(program).unwrap();
        let Node {
            exit,
            stderr,
            refused,
            ..
        } = &self;
        assert!(
            exit.is_some_and(|it| it.success()),
            "{:?}: {exit:?} {stderr:?} {refused:?}",
            program.args
        );
        self.stdout.clone()
    }
}
