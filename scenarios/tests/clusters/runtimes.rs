//! Servers on the JVM and on Node.js run unmodified, repeat, and show their mistakes.

use afterimage_prerequisites::{program, require};

use super::{CUT, REPLAY, cluster_file, toy};
use crate::shell::Shell;

fn passes_only_with_its_sync(shell: &Shell, command: &str) {
    let file = |args| {
        let file = cluster_file("set", 1, "");
        let file = file.replace(
            r#"["./toy", "server"]"#,
            &format!("'exec {command} {args}'"),
        );
        file.replace("'2s'", "'20s'").replace("'5s'", "'20s'")
    };
    shell.put_cluster(&file(""), CUT);
    let [first, second] = [(); 2].map(|()| shell.json(REPLAY, 0));
    assert_eq!(first["digest"], second["digest"]);
    shell.replays(&file("unsynced"), CUT, 1, &["fail(elements-kept)"]);
}

#[test]
fn a_server_on_the_jvm() {
    let shell = require!(toy());
    require!(program("javac"));
    shell.put("Toy.java", include_str!("Toy.java"));
    shell.sh("javac -Xlint:all -Werror Toy.java", 0);
    passes_only_with_its_sync(&shell, "java -cp . Toy");
}

#[test]
fn a_server_on_node() {
    let shell = require!(toy());
    require!(program("node"));
    shell.put("toy.js", include_str!("toy.js"));
    passes_only_with_its_sync(&shell, "node toy.js");
}
