//! `afterimage catalogue`, and the directories that it writes.

use afterimage_prerequisites::require;

use super::toy;
use crate::shell::Shell;

#[test]
fn each_listed_system_is_written_with_what_to_expect() {
    let shell = Shell::new();
    let list = shell.text("catalogue", 0);
    let names = Vec::from_iter(
        list.lines()
            .map_while(|line| line.split_whitespace().next()),
    );
    assert_eq!(names.len(), 10);
    for name in names {
        let printed = shell.text(&format!("catalogue {name}"), 0);
        for file in ["safe.toml", "weak.toml"].map(|file| format!("{name}/{file}")) {
            let (_, after) = printed
                .split_once(&format!("cluster {file}\n"))
                .expect(&printed);
            assert!(
                after.split("\n\n").next().unwrap().contains("Expect"),
                "{printed}"
            );
            // A mistake at the end is reported only if the rest of the file is valid.
            shell.sh(&format!("printf '[[node]]\\ncommand = []\\n' >> {file}"), 0);
            shell.refuses(&format!("cluster {file}"), "`command` is empty");
        }
    }
}

/// The files are adapted to other setups, in which their lists must not hide a new loss or outage.
#[test]
fn no_known_text_of_the_catalogue_matches_a_whole_rule() {
    let shell = Shell::new();
    let script = "for name in $(afterimage catalogue | sed '/^$/,$d; s/ .*//'); do
                      afterimage catalogue $name >/dev/null
                  done; ls */*.toml";
    let rules = std::fs::read_to_string(crate::shell::root().join("docs/rules.md")).unwrap();
    assert!(rules.contains("`elements-kept`") && rules.contains("`serves-again`"));
    let mut texts = Vec::new();
    for path in shell.sh(script, 0).lines() {
        let mut file: toml::Table = shell.read(path).parse().unwrap();
        let known = file
            .remove("known")
            .map(toml::Value::try_into::<Vec<String>>);
        texts.extend(known.into_iter().flat_map(Result::unwrap));
    }
    assert!(!texts.is_empty());
    for text in texts {
        let symptom = text.split(" [faults: ").next().unwrap();
        assert!(!rules.contains(&format!("`{symptom}`")), "{text}");
    }
}

#[test]
fn nothing_is_overwritten() {
    let shell = Shell::new();
    shell.sh(
        "mkdir mine linked; echo own > mine/adapter.py; ln -s ../gone linked/safe.toml",
        0,
    );
    shell.refuses("catalogue etcd mine", "mine/adapter.py: it exists already");
    shell.refuses(
        "catalogue etcd linked",
        "linked/safe.toml: it exists already",
    );
    shell.refuses(
        "catalogue etcd mine/adapter.py",
        "cannot create mine/adapter.py",
    );
    shell.refuses("catalogue etdc", "possible values: etcd, garage");
    assert_eq!(
        shell.sh("cat mine/*; ls . linked", 0),
        "own\n.:\nlinked\nmine\n\nlinked:\nsafe.toml\n"
    );
}

#[test]
fn a_missing_program_is_named_with_its_package() {
    let shell = Shell::new();
    let write = |dir| {
        shell.sh(
            &format!("own=$(command -v afterimage); PATH=$PWD $own catalogue etcd {dir}"),
            0,
        )
    };
    let missing = "The program etcd is missing (package etcd-server).";
    let printed = write("a");
    assert!(
        printed.contains(missing) && printed.contains("apt install etcd-server"),
        "{printed}"
    );
    shell.sh("install /dev/null etcd", 0);
    assert!(!write("b").contains("etcd-server"));
}

#[test]
fn the_entry_of_redis_does_what_it_says() {
    let shell = require!(toy());
    let printed = shell.text("catalogue redis", 0);
    let missing = printed.lines().find(|line| line.contains("is missing"));
    require!(missing.map_or(Ok(()), Err));
    // On XFS, the known failure can't take the place of the pass.
    let campaign = "cluster redis/safe.toml --seeds 1 --profile xfs";
    shell.prints(campaign, 0, &["1 passed"]);
}
