//! Compares the tables of `docs/plans.md` and `docs/internals/engine-plans.md` with the parser: neither side
//! may have a key, a default, a range, a step or a value that the other lacks.

use std::collections::BTreeSet;

use crate::model::Action;
use crate::model::plan::action_text::{cluster_actions, loss_actions};
use crate::model::plan::external::ExternalSetup;
use crate::model::plan::fields::{Bounds, Line, Number, Visit};
use crate::model::plan::store_op_text::store_actions;
use crate::model::plan::text::SECTIONS;
use crate::model::plan::words::{HOUR_MS, Word};
use crate::model::plan::{Cluster, Disk, HostSetup, Limits, Net, NodeSetup, Workload};

const PAGES: &str = concat!(
    include_str!("../../../../../docs/plans.md"),
    "\n",
    include_str!("../../../../../docs/internals/engine-plans.md"),
);

/// Returns what is allowed, if the text is not.
type Refusal = fn(&str) -> Option<String>;

#[derive(Default)]
struct Fields {
    positional: String,
    /// The name, the default and the range. A flag has no default.
    keys: Vec<(&'static str, Option<String>, String)>,
    required: Vec<&'static str>,
    words: Vec<(String, Refusal)>,
}

fn fields(mut line: impl Line) -> Fields {
    let mut fields = Fields::default();
    line.visit(&mut fields);
    fields
}

fn range(bounds: &Bounds) -> String {
    match *bounds.end() {
        u64::MAX => "64 bits".to_owned(),
        end if end >= 1 << 20 && end.is_power_of_two() => {
            format!("{} to 2^{}", bounds.start(), end.ilog2())
        }
        end => format!("{} to {end}", bounds.start()),
    }
}

impl Visit for Fields {
    fn word<T: Word>(&mut self, what: &'static str, _: &mut T) {
        self.words::<T>(what, &mut Vec::new());
    }
    fn words<T: Word>(&mut self, what: &'static str, _: &mut Vec<T>) {
        self.positional += &format!(" {}", what.to_uppercase());
        self.words
            .push((what.to_uppercase(), |text| T::read(text).err()));
    }
    fn key<T: Word>(&mut self, key: &'static str, value: &mut T) {
        self.option::<T>(key, &mut None);
        self.keys.last_mut().unwrap().1 = Some(value.print());
    }
    fn option<T: Word>(&mut self, key: &'static str, _: &mut Option<T>) {
        self.keys.push((key, Some(String::new()), String::new()));
        self.words
            .push((key.to_owned(), |text| T::read(text).err()));
    }
    fn number<N: Number>(&mut self, key: &'static str, value: &mut N, allowed: Bounds) {
        self.keys
            .push((key, Some((*value).into().to_string()), range(&allowed)));
    }
    fn span(&mut self, key: &'static str, min: &mut u64, max: &mut u64, allowed: Bounds) {
        self.keys
            .push((key, Some(format!("{min}..{max}")), range(&allowed)));
    }
    fn flag(&mut self, name: &'static str, value: &mut bool) {
        *value = false;
        self.keys.push((name, None, String::new()));
    }
    fn require(&mut self, key: &'static str) {
        self.required.push(key);
    }
    /// Some keys are visited only if they are present. `op` would change the default of `nth`.
    fn has_key(&self, key: &'static str) -> bool {
        key != "op"
    }
}

fn sections() -> [(&'static str, Fields); 8] {
    let mut limits = fields(Limits::default());
    for (_, default, _) in &mut limits.keys {
        *default = Some(String::new());
    }
    [
        ("cluster", fields(Cluster::default())),
        ("node", fields(NodeSetup::server())),
        ("limits", limits),
        ("host", fields(HostSetup::default())),
        ("net", fields(Net::default())),
        ("disk", fields(Disk::default())),
        ("workload", fields(Workload::default())),
        ("programs", fields(ExternalSetup::default())),
    ]
}

/// The first two cells of each row, in the tables whose first column has this title.
fn rows(title: &str) -> BTreeSet<(String, String)> {
    let tables = PAGES
        .split("\n\n")
        .filter(|it| it.starts_with(&format!("| {title} |")));
    let rows = tables.flat_map(|table| table.lines().skip(2));
    let cells = |row: &str| {
        let cells: Vec<_> = row.split('|').map(str::trim).collect();
        (cells[1].to_owned(), cells[2].to_owned())
    };
    rows.map(cells).collect()
}

fn check_rows(title: &str, expected: &BTreeSet<(String, String)>) {
    let found = rows(title);
    let (missing, surplus) = (expected - &found, &found - expected);
    assert!(
        found == *expected,
        "{title}: the page lacks {missing:?}, and the parser {surplus:?}"
    );
}

fn key_text(name: &str, default: Option<&str>) -> String {
    default.map_or(format!("`{name}`"), |it| format!("`{name}={it}`"))
}

#[test]
fn the_page_has_each_key_with_its_default_and_range() {
    assert_eq!(SECTIONS[2..], sections().map(|(name, _)| name));
    for (name, fields) in sections() {
        let rows = fields.keys.into_iter().map(|(key, default, range)| {
            let kind = if default.is_some() {
                "[value](#values)"
            } else {
                "flag"
            };
            (
                key_text(key, default.as_deref()),
                if range.is_empty() {
                    kind.to_owned()
                } else {
                    range
                },
            )
        });
        check_rows(&format!("Key of `{name}`"), &rows.collect());
    }
}

fn step_row(action: Action) -> (String, String) {
    let (name, fields) = (action.name(), fields(action));
    let keys = fields.keys.iter().map(|(key, default, allowed)| {
        let text = if fields.required.contains(key) {
            format!("**`{key}=`**")
        } else {
            key_text(key, default.as_deref())
        };
        if allowed.is_empty() || *allowed == range(&(0..=HOUR_MS)) {
            text
        } else {
            format!("{text} ({allowed})")
        }
    });
    (
        format!("`{name}{}`", fields.positional),
        Vec::from_iter(keys).join(", "),
    )
}

#[test]
fn the_page_has_each_step_with_its_arguments() {
    let of_clusters = cluster_actions().into_iter().chain(loss_actions());
    check_rows("Step", &of_clusters.map(step_row).collect());
    check_rows(
        "Step of a store",
        &store_actions().into_iter().map(step_row).collect(),
    );
}

#[test]
fn the_page_has_the_values_of_each_word() {
    let quoted =
        |cell: &str| BTreeSet::from_iter(cell.split('`').skip(1).step_by(2).map(str::to_owned));
    let actions = cluster_actions()
        .into_iter()
        .chain(loss_actions())
        .chain(store_actions());
    let lines = actions
        .map(fields)
        .chain(sections().map(|(_, fields)| fields));
    let words: Vec<_> = lines.flat_map(|it| it.words).collect();
    let rows = rows("Value of");
    let names: BTreeSet<_> = rows.iter().flat_map(|(names, _)| quoted(names)).collect();
    assert_eq!(names, words.iter().map(|(name, _)| name.clone()).collect());
    for (name, refusal) in words {
        let (_, values) = rows
            .iter()
            .find(|(names, _)| quoted(names).contains(&name))
            .unwrap();
        for value in quoted(values) {
            assert_eq!(refusal(&value), None, "{name}={value}");
        }
        if let Some(all) = refusal("").unwrap().strip_prefix("one of ") {
            let all = all.split(' ').map(|it| it.trim_end_matches(',').to_owned());
            assert_eq!(quoted(values), all.collect(), "{name}");
        }
    }
}
