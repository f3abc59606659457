//! Correct programs, which must do under the scheduler what they do on Linux.

use std::arch::asm;
use std::io::{self, ErrorKind, IoSlice, Read, Write};
use std::os::fd::AsRawFd;
use std::os::unix::net::{UnixListener, UnixStream};
use std::os::unix::thread::JoinHandleExt;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicU32};
use std::sync::{RwLock, mpsc};
use std::time::Duration;
use std::{fs, mem, ptr, thread};

use libc::*;

use super::{assert_finds, both, explore_after};

/// The case asserts its own results.
fn passes(case: fn()) {
    case();
    explore_after(8, case).assert();
}

fn wait_for(file: &impl AsRawFd, events: c_short) {
    // SAFETY: it gets one structure.
    assert_eq!(
        unsafe {
            poll(
                &mut pollfd {
                    fd: file.as_raw_fd(),
                    events,
                    revents: 0,
                },
                1,
                -1,
            )
        },
        1
    );
}

#[test]
fn a_write_to_a_full_pipe_waits_until_all_of_it_is_done() {
    passes(|| {
        let (mut from, mut to) = io::pipe().unwrap();
        let (sent, mut got) = (&[1, 2, 3].repeat(30_000), Vec::new());
        let send = move || {
            assert_eq!(to.write(sent).unwrap(), 90_000);
            assert_eq!(
                to.write_vectored(&[IoSlice::new(sent); 2]).unwrap(),
                180_000
            );
        };
        both(send, || _ = from.read_to_end(&mut got).unwrap());
        assert!(got == sent.repeat(3));
    });
}

#[test]
fn a_read_wakes_a_writer_that_polls() {
    passes(|| {
        let (mut from, mut to) = UnixStream::pair().unwrap();
        to.set_nonblocking(true).unwrap();
        let send = move || {
            for _ in 0..80 {
                while to.write(&[0; 8192]).is_err() {
                    wait_for(&to, POLLOUT);
                }
            }
        };
        both(send, || {
            assert_eq!(from.read_to_end(&mut Vec::new()).unwrap(), 80 * 8192);
        });
    });
}

#[test]
fn the_timeouts_of_a_socket_end_its_calls() {
    passes(|| {
        let ((mut socket, _other), timeout) =
            (UnixStream::pair().unwrap(), Some(Duration::from_millis(1)));
        socket
            .set_read_timeout(timeout)
            .and(socket.set_write_timeout(timeout))
            .unwrap();
        assert_eq!(
            socket.read(&mut [0]).unwrap_err().kind(),
            ErrorKind::WouldBlock
        );
        assert_eq!(
            socket.write_all(&vec![0; 1 << 24]).unwrap_err().kind(),
            ErrorKind::WouldBlock
        );
    });
}

#[test]
fn waiting_for_all_bytes_ends_with_a_datagram() {
    passes(|| {
        let (from, to) = std::os::unix::net::UnixDatagram::pair().unwrap();
        to.send(b"one").unwrap();
        // SAFETY: it gets a buffer and its length.
        assert_eq!(
            unsafe {
                recv(
                    from.as_raw_fd(),
                    [0_u8; 9].as_mut_ptr().cast(),
                    9,
                    MSG_WAITALL,
                )
            },
            3
        );
    });
}

#[test]
fn a_connect_wakes_its_listener() {
    passes(|| {
        // With an empty path, the kernel chooses a free abstract name.
        let listener = UnixListener::bind("").unwrap();
        let (address, mut client) = (listener.local_addr().unwrap(), None);
        both(
            || drop(listener.accept().unwrap()),
            || client = Some(UnixStream::connect_addr(&address).unwrap()),
        );
    });
}

#[test]
fn a_robust_mutex_outlives_its_holder() {
    // SAFETY: zeros are valid attributes, and the mutex is never freed.
    passes(|| unsafe {
        let (mutex, mut options) = (
            Box::into_raw(Box::new(PTHREAD_MUTEX_INITIALIZER)) as usize,
            mem::zeroed(),
        );
        pthread_mutexattr_setrobust(&raw mut options, PTHREAD_MUTEX_ROBUST);
        pthread_mutex_init(mutex as _, &raw const options);
        let (tell, told) = mpsc::sync_channel(0);
        let holder = thread::spawn(move || {
            tell.send(pthread_mutex_lock(mutex as _)).unwrap();
            thread::yield_now();
        });
        assert_eq!(
            (told.recv(), pthread_mutex_lock(mutex as _)),
            (Ok(0), EOWNERDEAD)
        );
        holder.join().unwrap();
    });
}

#[test]
fn cpus_priorities_and_invalid_times_give_the_usual_results() {
    // SAFETY: each call gets room for what it reads and writes.
    passes(|| {
        both(
            || (),
            || unsafe {
                let (mut all, mut one) = (mem::zeroed(), mem::zeroed());
                sched_getaffinity(0, size_of::<cpu_set_t>(), &raw mut all);
                assert_eq!(
                    sched_setaffinity(0, size_of::<cpu_set_t>(), &raw const one),
                    -1
                );
                CPU_SET(
                    (0..1024).rfind(|cpu| CPU_ISSET(*cpu, &all)).unwrap(),
                    &mut one,
                );
                assert_eq!(
                    sched_setaffinity(0, size_of::<cpu_set_t>(), &raw const one),
                    0
                );
                assert_eq!(
                    setpriority(PRIO_PROCESS, gettid() as _, getpriority(PRIO_PROCESS, 0)),
                    0
                );
                assert_eq!(
                    nanosleep(
                        &timespec {
                            tv_sec: 0,
                            tv_nsec: 1_500_000_000
                        },
                        ptr::null_mut()
                    ),
                    -1
                );
                assert_eq!(clock_gettime(999, &mut mem::zeroed()), -1);
            },
        );
    });
}

#[test]
fn a_reader_that_counts_gives_way_to_its_writer() {
    passes(|| {
        let (index, is_done, mut reads) = (RwLock::new(0), AtomicBool::new(false), 0_u64);
        let read = || {
            while !is_done.load(SeqCst) {
                reads += 1 + *index.read().unwrap();
            }
        };
        both(read, || {
            *index.write().unwrap() = 1;
            is_done.store(true, SeqCst);
        });
    });
}

/// Each `xchg` has two bytes, so its jump covers what follows it.
#[test]
fn code_around_an_atomic_instruction_does_what_it_did() {
    static COUNT: AtomicU32 = AtomicU32::new(0);
    fn run() {
        let (mut word, mut rounds, mut kept) = (0_u32, 0_u32, 7_u64);
        // SAFETY: it changes only its operands, `COUNT` and the free part of the stack.
        unsafe {
            asm!(
                "mov [rsp - 8], rcx", "jmp 3f",
                "2: xchg [rdi], eax", "3: inc edx", "cmp edx, 3",
                "xchg [rdi], eax", "jb 2b",
                "xchg [rdi], eax", "xchg [rdi], eax", "lock add dword ptr [rip + {count}], 5",
                "add rcx, [rsp - 8]",
                count = sym COUNT, in("rdi") &raw mut word, inout("eax") 9 => _, inout("edx") rounds, inout("rcx") kept,
            );
        }
        assert_eq!((word, rounds, kept), (9, 3, 14));
    }
    passes(|| {
        both(run, run);
        assert_eq!(COUNT.swap(0, SeqCst), 10);
    });
}

#[test]
fn a_small_stack_is_enough_for_file_calls() {
    let small = || thread::Builder::new().stack_size(16 << 10);
    explore_after(4, || {
        small()
            .spawn(|| fs::write("/sim/f", "x").unwrap())
            .unwrap()
            .join()
            .unwrap();
    })
    .assert();
}

#[test]
fn what_is_not_simulated_is_refused() {
    // SAFETY: the thread has not been joined.
    let signals =
        || _ = unsafe { pthread_kill(thread::spawn(thread::park).into_pthread_t(), SIGURG) };
    assert_finds(
        &explore_after(1, signals),
        &["not simulated", "a signal to another thread"],
    );
    let looks = || drop(fs::read(format!("/proc/{}/stat", std::process::id())));
    assert_finds(&explore_after(1, looks), &["not simulated", "/proc/self"]);
}

#[test]
fn a_symbolic_link_is_followed_before_and_after_a_crash() {
    let mount = afterimage_libc::mount("/sim");
    let explored = mount.schedule_threads(Default::default()).run(
        |_, acks| {
            std::os::unix::fs::symlink("log", "/sim/link")?;
            crate::stores::put(1, acks)?;
            assert_eq!(fs::read("/sim/link")?, [1]);
            Ok(())
        },
        |_, acked| {
            assert!(acked.is_empty() || fs::read("/sim/link")? == [1]);
            Ok(())
        },
    );
    explored.assert();
}
