//! Generates compose projects from a seed, with the forms in which readers tend to differ.

use std::collections::BTreeMap;

use afterimage_disk::rng::SimRng;
use serde_json::{Map, Value, json};

const NAMES: [&str; 4] = ["A", "B", "C", "D"];
const SERVICES: [&str; 3] = ["a", "b", "c"];
/// Around a scalar that gets no quotes in the YAML.
const BARE: &str = "@@";

#[rustfmt::skip]
const TEMPLATES: [&str; 17] = [
    "", "x", "y z", "$N", "${N}", "$$N", "${N:-d}", "${N-d}", "${N:+e}", "${N+e}", "${N:-${B:-f}}", "${N:-}",
    "p=$N#q", "$ ", "$1", "${COMPOSE_PROJECT_NAME}", "\u{e9}",
];
#[rustfmt::skip]
const NUMBERS: [&str; 14] = [
    "1", "-1", "1.0", "3.10", "1e3", "0755", "089", "0x10", "0o17", "1_000", "1000000.5", "0.00001", "true", "yes",
];
#[rustfmt::skip]
const LINES: [&str; 24] = [
    "N=1", "N=", "N", "export N=2", "N = 3 ", "N: 4", "N=5 # c", "N=6#c", "N= # c", "N='7 $B' # c", "N=\"8 $B\"",
    "N=$B", "N=${C:-9}", "N=$$B", r#"N="a\r\n\t\\\$B\"\0101\q""#, r"N='a\'b\\c\n'", "N=\"two\nlines\"", "# N=c", "",
    "N=a b", "N=x\r", "N=a&b", "N='x' C=y", "\tN=\t'q'",
];
const BAD_LINES: [&str; 5] = [
    "N={\n \"k\": 1\n}",
    "N x=1",
    "N='open",
    "N=${",
    "N=${Z:?no}",
];
#[rustfmt::skip]
const WORDS: [&str; 21] = [
    "run", "--to=x", "'a b'", "\"c d\"", "''", r"e\ f", r#""g\"h""#, r#""i\nj""#, r"k\t", r"'l\n'", r#""m\q""#, "#n", "$N",
    "'${N:-o}'", "$$(p q)", "`r s`", "&&", "2>t", "u;v", "w\nx", "\"'\"",
];

#[derive(Debug, Default)]
pub struct GeneratedProject {
    /// By their paths from the project's directory.
    pub files: BTreeMap<String, String>,
    pub env: BTreeMap<String, String>,
}

struct Generator {
    rng: SimRng,
    project: GeneratedProject,
}

pub fn generate(seed: u64) -> GeneratedProject {
    let mut generator = Generator {
        rng: SimRng::new(seed, "compose"),
        project: GeneratedProject::default(),
    };
    generator.add_variables();
    generator.add_documents();
    generator.project
}

impl Generator {
    fn one_in(&mut self, count: u64) -> bool {
        self.rng.below(count) == 0
    }

    /// One of the texts, with some variable in place of each `N` outside the word `NAME`.
    fn text(&mut self, texts: &[&str]) -> String {
        let name = *self.rng.pick(&NAMES);
        let parts = self.rng.pick(texts).split("NAME");
        Vec::from_iter(parts.map(|part| part.replace('N', name))).join("NAME")
    }

    fn several(&mut self, most: u64, mut one: impl FnMut(&mut Self) -> String) -> Vec<String> {
        Vec::from_iter((0..self.rng.between(1, most)).map(|_| one(self)))
    }

    fn add_variables(&mut self) {
        for path in [
            ".env",
            "one.env",
            "two.env",
            "sub/.env",
            "sub/one.env",
            "sub/two.env",
        ] {
            let lines = self.several(3, |this| {
                let is_bad = this.one_in(150);
                this.text(if is_bad { &BAD_LINES } else { &LINES })
            });
            if !path.ends_with("/.env") || self.one_in(2) {
                self.project
                    .files
                    .insert(path.to_owned(), lines.join("\n") + "\n");
            }
        }
        for name in NAMES {
            if self.one_in(3) {
                let value = self.text(&["", "shell", "two words"]);
                self.project.env.insert(name.to_owned(), value);
            }
        }
        for (name, values) in [
            ("COMPOSE_PROFILES", ["p", "q,p"]),
            ("COMPOSE_PROJECT_NAME", ["", "own"]),
        ] {
            if self.one_in(5) {
                let value = self.text(&values);
                self.set(name, &value);
            }
        }
    }

    fn set(&mut self, name: &str, value: &str) {
        if self.one_in(2) {
            self.project.env.insert(name.to_owned(), value.to_owned());
        } else {
            *self.project.files.entry(".env".to_owned()).or_default() +=
                &format!("{name}={value}\n");
        }
    }

    fn add_documents(&mut self) {
        let mut main = self.document(&SERVICES, true);
        if self.one_in(3) {
            main["name"] = self.text(&["shop", "", "${Z:-named}"]).into();
        }
        if self.one_in(3) {
            let included = self.document(&["d"], true);
            self.add("sub/part.yaml", &included);
            let entries = [
                json!("sub/part.yaml"),
                json!({"path": "sub/part.yaml", "project_directory": "."}),
                json!({"path": ["sub/part.yaml"], "env_file": "two.env"}),
            ];
            main["include"] = json!([self.rng.pick(&entries)]);
        }
        if self.one_in(4) {
            let base = self.document(&["a"], true);
            self.add("sub/base.yaml", &base);
            main["services"]["a"]["extends"] = json!({"file": "sub/base.yaml", "service": "a"});
        }
        let name = *self.rng.pick(&["compose.yaml", "docker-compose.yml"]);
        self.add(name, &main);
        for other in [
            "compose.override.yaml",
            "compose.override.yml",
            "docker-compose.override.yml",
        ] {
            if self.one_in(3) {
                let document = self.document(&SERVICES, false);
                self.add(other, &document);
            }
        }
        if self.one_in(5) {
            let document = self.document(&SERVICES, false);
            self.add("sub/more.yaml", &document);
            self.set("COMPOSE_FILE", &format!("{name}:sub/more.yaml"));
        }
    }

    fn add(&mut self, path: &str, document: &Value) {
        let text = format!("{document:#}").replace(&format!("\"{BARE}"), "");
        (self.project.files).insert(path.to_owned(), text.replace(&format!("{BARE}\""), ""));
    }

    fn document(&mut self, services: &[&str], is_first: bool) -> Value {
        let mut document = json!({"services": {}, "volumes": {"store": null}});
        for (index, name) in services.iter().enumerate() {
            let mut service = Map::new();
            if is_first {
                service.insert("image".to_owned(), self.text(&["db", "db:${Z:-1}"]).into());
            }
            for _ in 0..self.rng.below(6) {
                let (key, value) = self.key(name, &services[..index]);
                service.insert(key.to_owned(), value);
            }
            // Nothing waits for the last service.
            if *name == "c" && self.one_in(6) {
                service.insert("profiles".to_owned(), json!(["p"]));
            }
            document["services"][name] = service.into();
        }
        document
    }

    fn key(&mut self, name: &str, earlier: &[&str]) -> (&'static str, Value) {
        let other = earlier.last().copied();
        let (key, values) = match (self.rng.below(17), other) {
            (0..=2, _) => return ("environment", self.environment()),
            (3 | 4, _) => return ("command", self.command()),
            (5, _) => return ("entrypoint", self.command()),
            (6, _) => (
                "env_file",
                json!(["one.env", ["two.env", "one.env"], ["two.env"], [{"path": "no.env", "required": false}]]),
            ),
            (7, _) => ("user", json!(["", "7", self.text(&["$N"])])),
            (8, _) => ("working_dir", json!(["", "/w", self.text(&["/w${N}"])])),
            (9, _) => ("hostname", json!(["", format!("{name}-host")])),
            (10, _) => (
                "deploy",
                json!([{"replicas": 1}, {"replicas": "${Z:-2}"}, {"restart_policy": {"condition": "on-failure", "max_attempts": 2}}]),
            ),
            (11, _) => (
                "restart",
                json!(["no", "always", "on-failure:3", "${Z:-unless-stopped}"]),
            ),
            (12, _) => (
                "healthcheck",
                json!([
                    {"test": self.text(&["up $N"])}, {"test": ["CMD", "up"], "interval": "1m30s"}, {"test": ["NONE"]},
                    {"test": ["CMD-SHELL", "up 1"]}, {"disable": "${Z:-true}"}, {"retries": 2},
                ]),
            ),
            (13, _) => (
                "volumes",
                json!([
                    ["./one.env:/f:ro"], ["store:/f/"], ["/g"], [{"type": "bind", "source": "two.env", "target": "/f", "read_only": true}],
                ]),
            ),
            (14, Some(other)) => (
                "depends_on",
                json!([[other], {other: {"condition": "service_healthy"}}]),
            ),
            (15, Some(other)) => ("links", json!([[other], [format!("{other}:{other}-link")]])),
            _ => (
                "networks",
                json!([["default"], {"default": null}, {"default": {"aliases": [self.text(&["alias-N"])]}}]),
            ),
        };
        (key, self.rng.pick(values.as_array().unwrap()).clone())
    }

    fn environment(&mut self) -> Value {
        if self.one_in(2) {
            let entries = self.several(3, |this| match this.rng.below(4) {
                0 => this.text(&["N"]),
                _ => this.text(&["N=", "MORE="]) + &this.text(&TEMPLATES),
            });
            return entries.into();
        }
        let names = self.several(3, |this| this.text(&["N", "OTHER"]));
        let entries = names.into_iter().map(|name| match self.rng.below(4) {
            0 => (name, Value::Null),
            1 => (name, format!("{BARE}{}{BARE}", self.text(&NUMBERS)).into()),
            _ => (name, self.text(&TEMPLATES).into()),
        });
        entries.collect()
    }

    fn command(&mut self) -> Value {
        match self.rng.below(8) {
            0 => self.rng.pick(&[json!(null), json!(""), json!([])]).clone(),
            1 | 2 => self.several(3, |this| this.text(&TEMPLATES)).into(),
            _ => self.several(4, |this| this.text(&WORDS)).join(" ").into(),
        }
    }
}
