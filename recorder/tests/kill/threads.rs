//! The program that the test `threads_and_processes_stop_at_the_same_operation` compiles and kills.
//! Two processes run four threads each, and each thread creates twenty files: 160 in all.

use std::fs::File;

fn main() {
    let name = std::env::args().nth(1).unwrap_or("parent".into());
    let child = (name == "parent").then(|| {
        let program = std::env::current_exe().unwrap();
        std::process::Command::new(program).arg("child").spawn().unwrap()
    });
    std::thread::scope(|scope| {
        for thread in 0..4 {
            let name = &name;
            scope.spawn(move || {
                for file in 0..20 {
                    File::create_new(format!("{name}-{thread}-{file}")).unwrap();
                }
            });
        }
    });
    if let Some(mut child) = child {
        assert!(child.wait().unwrap().success());
    }
}
