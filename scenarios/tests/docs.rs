//! Tests the repository's Markdown files (*pages*): local links are valid, each page of `docs/` is
//! in the book's table of contents, and `cargo sim` commands print the output that the pages show.
#![allow(clippy::disallowed_methods)] // The pages are real files.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use crate::shell::{Shell, root};

fn pages(dir: &Path) -> Vec<PathBuf> {
    files(dir, &[".md"])
}

fn files(dir: &Path, endings: &[&str]) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(dir).expect("a directory") {
        let path = entry.expect("an entry").path();
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let is_ours = !["target", ".git", "node_modules"].contains(&&*name);
        if path.is_dir() && !path.is_symlink() && is_ours {
            found.extend(files(&path, endings));
        } else if endings.iter().any(|ending| name.ends_with(ending)) {
            found.push(path);
        }
    }
    found
}

/// The contents of a page's fenced code blocks that are marked `text`.
fn blocks(page: &Path) -> Vec<String> {
    let text = fs::read_to_string(page).expect("a text");
    let blocks = text.split("```").skip(1).step_by(2);
    let texts = blocks.filter_map(|block| block.strip_prefix("text\n"));
    texts.map(str::to_owned).collect()
}

/// The text without its fenced code blocks, in which `](` does not start a link.
fn prose(text: &str) -> String {
    text.split("```").step_by(2).collect()
}

/// The `#anchor` that GitHub gives a heading.
fn anchor(heading: &str) -> String {
    let text = heading.trim_start_matches('#').trim().to_lowercase();
    let kept = text
        .chars()
        .filter(|c| c.is_alphanumeric() || " -_".contains(*c));
    kept.map(|c| if c == ' ' { '-' } else { c }).collect()
}

/// Whether the file exists and, unless `section` is empty, has a heading with that anchor.
fn exists(file: &Path, section: &str) -> bool {
    if section.is_empty() {
        return file.exists();
    }
    fs::read_to_string(file).is_ok_and(|text| {
        let prose = prose(&text);
        let mut headings = prose.lines().filter(|line| line.starts_with('#'));
        headings.any(|heading| anchor(heading) == section)
    })
}

#[test]
fn every_link_leads_somewhere() {
    let all = pages(&root());
    let (mut links, mut broken) = (0, Vec::new());
    for page in &all {
        let text = prose(&fs::read_to_string(page).expect("a text"));
        let targets = text
            .split("](")
            .skip(1)
            .filter_map(|rest| rest.split_once(')'));
        for (target, _) in targets {
            if target.contains("://") {
                continue;
            }
            links += 1;
            let (file, section) = target.split_once('#').unwrap_or((target, ""));
            let file = match file {
                "" => page.clone(),
                file => page.parent().expect("a directory").join(file),
            };
            if !exists(&file, section) {
                broken.push(format!("{}: {target}", page.display()));
            }
        }
    }
    assert!(broken.is_empty(), "{broken:#?}");
    assert!(
        links > 50 && all.len() > 20,
        "{links} links, {} pages",
        all.len()
    );
}

/// Messages, help and comments send their readers to the manual. So do the reports of released
/// versions, which the golden JSON files hold.
#[test]
fn pages_and_sections_that_the_sources_name_exist() {
    fn split_name(text: &str) -> (&str, &str) {
        let end = text.find(|c: char| !c.is_alphanumeric() && !"-_/".contains(c));
        text.split_at(end.unwrap_or(text.len()))
    }

    let (mut sections, mut broken) = (0, Vec::new());
    for source in files(&root(), &[".rs", ".snap", ".json"]) {
        let bytes = fs::read(&source).expect("a file");
        for mention in String::from_utf8_lossy(&bytes).split("docs/").skip(1) {
            let (page, rest) = split_name(mention);
            let Some(rest) = rest.strip_prefix(".md") else {
                continue;
            };
            let (section, _) = split_name(rest.strip_prefix('#').unwrap_or_default());
            sections += usize::from(!section.is_empty());
            if !exists(&root().join(format!("docs/{page}.md")), section) {
                broken.push(format!("{}: {page}.md#{section}", source.display()));
            }
        }
    }
    assert!(broken.is_empty(), "{broken:#?}");
    assert!(sections > 10, "{sections} sections");
}

#[test]
fn every_page_is_in_the_book() {
    let summary = fs::read_to_string(root().join("docs/SUMMARY.md")).expect("the book's contents");
    let docs = root().join("docs");
    let all = pages(&docs);
    let names = all
        .iter()
        .filter_map(|page| page.strip_prefix(&docs).ok()?.to_str());
    let missing: Vec<&str> = names
        .filter(|name| *name != "SUMMARY.md" && !summary.contains(&format!("({name})")))
        .collect();
    assert!(missing.is_empty(), "not in docs/SUMMARY.md: {missing:?}");
}

/// The words that look like a commit's hash. A hash within a URL, a name or `project@hash` is no word.
fn commit_hashes(text: &str) -> Vec<&str> {
    let words = text.split(|c: char| !c.is_alphanumeric() && !"@:/-_".contains(c));
    let is_hash = |word: &&str| {
        (7..=40).contains(&word.len())
            && word.chars().all(|c| matches!(c, '0'..='9' | 'a'..='f'))
            && word.contains(|c: char| c.is_ascii_digit())
            && word.contains(|c: char| c.is_ascii_lowercase())
    };
    let words = words.map(|word| word.trim_end_matches(':'));
    words.filter(is_hash).collect()
}

/// The manual describes today's product, so it has no figures of older commits.
#[test]
fn only_the_page_of_releases_names_commits() {
    let sample = "At 0c2eed42: `ccdee6f`, not elle@ccdee6f, defaced, 3000003 or 0x1b59abc.";
    assert_eq!(commit_hashes(sample), ["0c2eed42", "ccdee6f"]);

    let mut named = Vec::new();
    for page in pages(&root()) {
        if page.ends_with("docs/internals/releases.md") {
            continue;
        }
        let text = fs::read_to_string(&page).expect("a text");
        for hash in commit_hashes(&text) {
            named.push(format!("{}: {hash}", page.display()));
        }
    }
    assert!(
        named.is_empty(),
        "name a release, or write another project's commit as project@hash: {named:#?}"
    );
}

/// A line of the code map begins with names, which are inside the nearest less indented name above.
#[test]
fn each_module_of_the_code_map_exists() {
    let blocks = blocks(&root().join("ARCHITECTURE.md"));
    let map = blocks.iter().find(|block| block.starts_with("disk/"));
    let mut parents = vec![root()];
    for line in map.expect("the code map").lines() {
        let depth = (line.len() - line.trim_start().len()) / 2;
        for word in line.split_whitespace() {
            let name = word.trim_end_matches(',');
            let parent = &parents[depth];
            let found = [parent.join("src").join(name), parent.join(name)]
                .into_iter()
                .find(|path| path.exists() || path.with_extension("rs").exists())
                .unwrap_or_else(|| panic!("{name} is not in {}", parent.display()));
            parents.truncate(depth + 1);
            parents.push(found);
            if !word.ends_with(',') {
                break;
            }
        }
    }
}

/// The text shortens paths, so a path may begin in any directory, and a module may lack its `.rs`.
#[test]
fn each_path_in_the_architecture_exists() {
    let pages = [
        "ARCHITECTURE.md",
        "docs/internals/crates.md",
        "docs/internals/extending.md",
    ];
    let texts = pages.map(|page| fs::read_to_string(root().join(page)).expect("a text"));
    let text = texts.concat().replace("../", "");
    let is_path = |word: &&str| {
        let is_file = [".rs", ".md", ".toml"]
            .iter()
            .any(|end| word.ends_with(end));
        (is_file || word.contains('/')) && !word.starts_with('/') && *word != "I/O"
    };
    let words = text.split(|c: char| !c.is_alphanumeric() && !"/._-".contains(c));
    let mut paths = Vec::from_iter(words.map(|word| word.trim_end_matches('.')).filter(is_path));
    assert!(paths.len() > 100, "{paths:?}");

    let files = files(&root(), &[""]);
    for existing in BTreeSet::from_iter(files.iter().flat_map(|file| file.ancestors())) {
        paths.retain(|path| !existing.ends_with(path) && !existing.ends_with(format!("{path}.rs")));
    }
    assert!(paths.is_empty(), "these do not exist: {paths:?}");
}

/// Whether `printed` begins with the documented output `shown`, in which `...` matches any text.
pub fn shows(shown: &str, printed: &str) -> bool {
    let mut pieces = shown.trim_end().split("...");
    let first = pieces.next().unwrap_or_default();
    let mut rest = printed.strip_prefix(first);
    for piece in pieces {
        rest = rest.and_then(|rest| Some(rest.split_once(piece)?.1));
    }
    rest.is_some()
}

/// Checks that the README has this command of a tutorial, with an excerpt of what it printed.
#[track_caller]
pub fn check_readme_example(command: &str, printed: &str) {
    let blocks = blocks(&root().join("README.md"));
    let prompt = format!("$ {command}\n");
    let shown = blocks.iter().find_map(|block| block.strip_prefix(&prompt));
    let shown = shown.unwrap_or_else(|| panic!("the README lacks {prompt}"));
    assert!(shows(shown, printed), "{shown}--- but ---\n{printed}");
}

/// The arguments of the bare command are empty.
fn arguments_of_cargo_sim(command: &str) -> Option<&str> {
    let rest = command.strip_prefix("cargo sim")?;
    (rest.is_empty() || rest.starts_with(' ')).then_some(rest)
}

#[test]
fn a_bare_cargo_sim_is_a_command() {
    assert_eq!(arguments_of_cargo_sim("cargo sim"), Some(""));
    assert_eq!(arguments_of_cargo_sim("cargo sim list"), Some(" list"));
    assert_eq!(arguments_of_cargo_sim("cargo simulate"), None);
}

#[test]
fn commands_print_what_the_pages_show() {
    let mut all = pages(&root().join("docs"));
    all.push(root().join("README.md"));
    let mut commands = 0;
    for block in all.iter().flat_map(|page| blocks(page)) {
        let shell = Shell::with_repository();
        for part in block.split("$ ").skip(1) {
            let (command, shown) = part.split_once('\n').unwrap_or((part, ""));
            // A page presents an input file as `$ cat NAME`. Create it for the later commands.
            if let Some(file) = command.strip_prefix("cat ") {
                if !file.contains('/') {
                    shell.put(file, shown);
                }
            } else if let Some(arguments) = arguments_of_cargo_sim(command) {
                let output = shell.run(arguments);
                let printed = String::from_utf8_lossy(&output.stdout);
                assert!(
                    shows(shown, &printed),
                    "$ {command}\n{shown}\n--- but ---\n{printed}{}",
                    String::from_utf8_lossy(&output.stderr)
                );
                commands += 1;
            }
        }
    }
    assert!(commands > 5, "{commands} commands");
}

/// The table's rows for the commands that the help of `parent` lists, and for their subcommands.
/// `parent` is empty, or ends with a space.
fn command_rows(shell: &Shell, parent: &str) -> Vec<String> {
    let help = shell.text(&format!("{parent}--help"), 0);
    let mut unwrapped = String::new();
    for line in help.lines() {
        if line.starts_with("   ") {
            unwrapped.push(' ');
            unwrapped.push_str(line.trim_start());
        } else {
            unwrapped.push('\n');
            unwrapped.push_str(line);
        }
    }
    let mut rows = Vec::new();
    for line in unwrapped.lines() {
        let Some((name, purpose)) = line.strip_prefix("  ").and_then(|row| row.split_once("  "))
        else {
            continue;
        };
        // An option begins with a dash, and an example has only one column.
        let is_name = name.starts_with(|c: char| c.is_ascii_lowercase())
            && name.chars().all(|c| c.is_ascii_lowercase() || c == '-');
        if is_name && name != "help" {
            rows.push(format!("| `{parent}{name}` | {} |", purpose.trim()));
            rows.extend(command_rows(shell, &format!("{parent}{name} ")));
        }
    }
    rows
}

#[test]
fn the_reference_has_each_command_of_the_help() {
    let rows = command_rows(&Shell::new(), "");
    assert!(rows.len() > 20, "{rows:#?}");

    let page = fs::read_to_string(root().join("docs/commands.md")).expect("the reference");
    let (_, table) = page
        .split_once("| Command | Purpose |\n| --- | --- |\n")
        .expect("the table of commands");
    let listed = Vec::from_iter(table.lines().take_while(|line| line.starts_with('|')));
    assert_eq!(listed, rows, "run `just renew --tables`");
}

/// The example plans of the manual pass, and it mentions every kind of step.
#[test]
fn the_catalogue_of_faults_is_whole() {
    let shell = Shell::with_repository();
    let pages = ["docs/plans.md", "docs/internals/engine-plans.md"].map(|page| root().join(page));
    let plans = Vec::from_iter(pages.iter().flat_map(|page| blocks(page)));
    assert!(plans.len() > 1, "{plans:?}");
    for plan in plans {
        shell.put("some.plan", &plan);
        let output = shell.run("replay ./some.plan");
        assert_eq!(output.status.code(), Some(0), "{plan}{output:?}");
    }

    let texts = pages.map(|page| fs::read_to_string(page).expect("the catalogue"));
    let text = texts.concat();
    for scenario in ["raft-3", "store"] {
        // The error message for an unknown step lists all known ones.
        let plan = format!("plan 1\nscenario {scenario}\ns1 wrong");
        shell.put("wrong.plan", &plan);
        let output = shell.run("replay ./wrong.plan");
        let printed = String::from_utf8_lossy(&output.stderr);
        let (_, known) = printed.split_once("known: ").expect("the steps");
        for step in known.trim().split(", ") {
            let mut words = [format!("`{step}`"), format!("`{step} ")].into_iter();
            assert!(words.any(|word| text.contains(&word)), "{step} is missing");
        }
    }
}
