//! A report blames the right party, lists only real damage, and claims no more than was shown.

use afterimage_prerequisites::{program, require};

use super::Shell;
use super::reports::{assert_has, failure};
use crate::machine::recorder;

const QUICK: &str = "--level 1 --profile ext4";

#[test]
fn a_copy_of_the_files_of_sqlite_is_not_fixed_by_a_setting() {
    require!(recorder());
    require!(program("sqlite3"));
    let shell = Shell::new();
    let files = "sqlite3 live 'pragma journal_mode=wal; create table t(k)'; cp live spare
        cp live newer; sqlite3 newer 'insert into t values(1)'
        sqlite3 live '.dbconfig no_ckpt_on_close on' 'insert into t values(1)'";
    shell.run_expecting(files, 0);
    let update = "sqlite3 spare \"pragma synchronous=extra; pragma user_version=1\"";
    for script in [
        "cp live-wal spare-wal",
        "dd if=live-wal of=spare-wal bs=4096 status=none",
        &format!("{update}; dd if=newer of=spare bs=4096 conv=notrunc status=none"),
    ] {
        let observe = "--observe 'sqlite3 spare \"select * from t\"'";
        let options = format!("{QUICK} --copy live-wal --copy newer --copy spare {observe}");
        let (text, _) = failure(&shell, &format!("{options} -- sh -c '{script}; echo 1'"));
        assert_has(&text, &["= fix: fsync spare", "!PRAGMA"]);
    }
}

#[test]
fn a_write_that_is_lost_with_another_is_not_shown_as_kept() {
    require!(recorder());
    let shell = Shell::new();
    shell.script("exists", "#!/bin/sh\n[ ! -s $2 ] || [ -e $1/log ]\n");
    for (profile, sync, remark) in [
        ("ext4", ":", "<- lost too"),
        ("posix-worst", "sync", "<- lost with its file"),
    ] {
        let program = format!("sh -c 'echo one > log; {sync} log; echo saved'");
        let options = format!("--level 1 --profile {profile} --check ./exists");
        let (text, _) = failure(&shell, &format!("{options} -- {program}"));
        let write = text.lines().find(|line| line.contains("write    log"));
        assert!(write.is_some_and(|line| line.ends_with(remark)), "{text}");
    }
}
