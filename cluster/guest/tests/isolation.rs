//! A program reaches nothing outside its machine.

use std::io::ErrorKind;
use std::net::TcpListener;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::Command;

use afterimage_guest::Setup;
use afterimage_prerequisites::require;

use crate::support::{Node, compiled, machines, program, setup, shell};

#[test]
fn files_of_the_host_can_be_read_and_not_changed() {
    require!(machines());
    for parent in ["/tmp", "/var/tmp"] {
        let dir = tempfile::tempdir_in(parent).unwrap();
        let file = dir.path().join("file");
        std::fs::write(&file, "real\n").unwrap();
        assert!(
            Command::new("mkfifo")
                .arg(dir.path().join("pipe"))
                .status()
                .unwrap()
                .success()
        );
        let changed = || {
            [dir.path(), &file].map(|it| {
                it.metadata()
                    .map(|it| (it.ctime(), it.ctime_nsec()))
                    .unwrap()
            })
        };
        let before = changed();
        let mut script = shell(
            "ln -s $PWD/file /data/link
             for change in 'echo >file' 'echo >>/data/link' 'truncate -s0 /data/link' 'rm -f file' \
                 'mv file other' 'chmod 0 file' 'touch file' 'mkdir new' 'ln file /data/hard' \
                 'echo 1<>pipe' 'exec 3<file; echo >/dev/fd/3'
             do sh -c \"$change\" && echo \"$change\"; done
             cat file",
        );
        script.working_dir = dir.path().to_owned();
        assert_eq!(Node::new(1, 1).output(&script), ["real"]);
        assert_eq!(changed(), before);
    }
}

#[test]
fn each_boot_has_an_empty_tmp_and_the_names_of_the_network() {
    require!(machines());
    let _of_the_host = tempfile::tempdir_in("/tmp").unwrap();
    let script =
        shell("ls -A /tmp; echo >/tmp/mine; uname -n >/dev/stdout; getent hosts n3 | xargs; nproc");
    let mut node = Node::new(2, 1);
    for _ in 0..2 {
        assert_eq!(node.output(&script), ["n2", "10.0.0.3 n3", "2"]);
        node.machine.cut_power(node.now_us).unwrap();
    }
}

#[test]
fn only_a_power_cut_removes_a_segment_of_shared_memory() {
    let count = program(&require!(compiled("segments")), &[]);
    let (mut node, mut other) = (Node::new(1, 1), Node::new(2, 1));
    for expected in ["0", "1", "2"] {
        assert_eq!(node.output(&count), [expected]);
    }
    assert_eq!(other.output(&count), ["0"]);
    node.machine.cut_power(node.now_us).unwrap();
    for expected in ["0", "1"] {
        assert_eq!(node.output(&count), [expected]);
    }
}

#[test]
fn only_a_power_cut_empties_tmp_and_shm() {
    require!(machines());
    let of_the_host = tempfile::tempdir_in("/tmp").unwrap();
    std::fs::write(of_the_host.path().join("file"), "host").unwrap();
    let mut node = Node::with(Setup {
        data_dir: "/tmp/own/data".into(),
        visible: vec![of_the_host.path().to_owned()],
        ..setup(1, 1)
    });
    let create = "for dir in /tmp/own /dev/shm; do
          mkdir $dir/a; echo 7 >$dir/a/lock; ln -s a/lock $dir/link; chmod 0 $dir/a/lock $dir/a
        done; touch /tmp/own/data/file";
    node.output(&shell(create));
    let read = "for dir in /tmp/own /dev/shm; do
          chmod 700 $dir/a; stat -c %a $dir/a/lock; chmod 600 $dir/a/lock; cat $dir/link; chmod 0 $dir/a/lock
        done";
    for _ in 0..2 {
        assert_eq!(node.output(&shell(read)), ["0", "7", "0", "7"]);
    }
    node.machine.cut_power(node.now_us).unwrap();
    let list = format!(
        "find /tmp/own /dev/shm; cat {}/file",
        of_the_host.path().display()
    );
    assert_eq!(
        node.output(&shell(&list)),
        [
            "/tmp/own",
            "/tmp/own/data",
            "/tmp/own/data/file",
            "/dev/shm",
            "host"
        ]
    );
}

#[test]
fn a_data_directory_may_be_anywhere_and_leaves_the_host_as_it_is() {
    require!(machines());
    for parent in ["/tmp", "/usr/local"] {
        let data_dir = Path::new(parent).join("afterimage-test/data");
        let mut node = Node::with(Setup {
            data_dir: data_dir.clone(),
            ..setup(1, 1)
        });
        node.output(&shell(&format!("echo new >{}/file", data_dir.display())));
        assert_eq!(node.disk.cached_files()["file"], b"new\n");
        assert!(!data_dir.parent().unwrap().exists());
    }
}

#[test]
fn a_server_of_the_host_is_out_of_reach() {
    require!(machines());
    let bash = require!(afterimage_prerequisites::program("bash"));
    let server = TcpListener::bind("127.0.0.1:0").unwrap();
    server.set_nonblocking(true).unwrap();
    let connect = format!(
        "echo >/dev/tcp/127.0.0.1/{}",
        server.local_addr().unwrap().port()
    );
    let mut node = Node::new(1, 1);
    node.run(&program(&bash, &["-c", &connect])).unwrap();
    assert!(
        node.stderr[0].contains("Connection refused"),
        "{:?}",
        node.stderr
    );
    assert_eq!(server.accept().unwrap_err().kind(), ErrorKind::WouldBlock);
}

#[test]
fn a_call_that_is_not_simulated_is_refused_by_name() {
    require!(machines());
    let mut node = Node::new(1, 1);
    node.output(&shell("! mkfifo /tmp/a && ! mkfifo /tmp/b"));
    assert_eq!(node.refused, ["named pipes"]);
}

#[test]
fn a_program_that_cannot_start_is_named() {
    require!(machines());
    let error = Node::new(1, 1)
        .start(&program(Path::new("/etc/passwd"), &[]))
        .unwrap_err();
    assert_eq!(
        error.to_string(),
        "cannot run \"/etc/passwd\": Permission denied (os error 13)"
    );
}
