//! Follows `docs/cluster-tutorial.md`, on a real Redis.

use std::fs;

use afterimage_prerequisites::{program, require};

use crate::docs::{check_readme_example, shows};
use crate::shell::root;

#[test]
fn the_tutorial_prints_what_it_shows() {
    let shell = require!(super::toy());
    require!(program("redis-server"));
    let has_library = shell
        .script("/usr/bin/python3 -c 'import redis'")
        .status
        .success();
    require!(has_library.then_some(()).ok_or("python3-redis is missing"));
    let read = |path: &str| fs::read_to_string(root().join(path)).unwrap();
    let page = read("docs/cluster-tutorial.md");
    for path in [
        "examples/redis/redis.toml",
        "examples/redis/adapter.py",
        "scenarios/catalogue/etcd/safe.toml",
    ] {
        let text = read(path);
        assert!(page.contains(&text), "the page differs from {path}");
        shell.put(path.rsplit_once('/').unwrap().1, &text);
    }
    let blocks = page
        .split("```")
        .filter_map(|block| block.strip_prefix("text\n"));
    let commands = Vec::from_iter(blocks.flat_map(|block| block.split("$ ").skip(1)));
    assert_eq!(commands.len(), 3);
    for (part, status) in commands.into_iter().zip([1, 0, 0]) {
        let (command, shown) = part.split_once('\n').unwrap();
        let printed = shell.sh(&format!("unset CARGO; {command}"), status);
        assert!(shows(shown, &printed), "$ {command}\n{printed}");
        if status == 1 {
            check_readme_example(command, &printed);
        }
    }
}
