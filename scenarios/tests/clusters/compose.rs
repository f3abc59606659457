//! `afterimage compose`.

use afterimage_prerequisites::require;
use toml::Value;

use super::images::with_base_image;
use crate::shell::Shell;

const COMPOSE: &str = r#"
name: shop
models: {}
x-db: &db
  image: db:${TAG:-1}
  restart: always
  healthcheck: { test: [CMD, ping, db], interval: 5s }
services:
  primary:
    <<: *db
    container_name: shop-primary
    hostname: db0
    command: "serve --peer 10.5.0.3:1,10.5.0.30 --tag '$$HOME x' #1"
    env_file: db.env
    environment: [B=own, FROM_SHELL, ABSENT]
    networks: { back: { ipv4_address: 10.5.0.2, aliases: [leader] } }
    volumes: ["data:/var/lib/db", "./db.conf:/etc/db.conf:ro", "./state:/var/lib/wal", "/var/run/docker.sock:/docker.sock"]
    secrets: [key]
  replica:
    extends: { file: sub/base.yaml, service: base }
    deploy: { replicas: 2, resources: {} }
    environment: { B: 2, FLAG: yes }
    networks: { back: { ipv4_address: 10.5.0.3 } }
    depends_on: { primary: { condition: service_healthy }, schema: { condition: service_completed_successfully } }
  schema: { build: ., entrypoint: "", command: [make], user: "7:7", working_dir: /src, depends_on: [primary] }
  load-client: { image: tools, cap_add: [NET_ADMIN], volumes: ["data:/peek:ro"] }
  debug: { image: tools, profiles: [debug] }
secrets: { key: { file: key.txt } }
"#;

const EXPECTED: &str = r##"
version = 1
start_limit = "105s"
variables = ["FROM_SHELL", "db.env:A"]
env_file = ".env"
[[node]]
hostname = "db0"
aliases = ["leader", "primary", "shop-primary"]
image = "db:3"
command = ["serve", "--peer", "10.0.0.2:1,10.5.0.30", "--tag", "$HOME x", "#1"]
health = ["ping", "db"]
restart = "always"
data = ["/var/lib/db", "/var/lib/wal"]
mounts = { "/etc/db.conf" = "db.conf", "/run/secrets/key" = "key.txt" }
env = { A = "{$db.env:A}", B = "override", FROM_SHELL = "{$FROM_SHELL}" }
[[node]]
count = 2
hostname = "replica-{id}"
aliases = ["replica", "shop-replica-{replica}"]
image = "base"
after = ["primary", "schema"]
health = "test -e /up"
mounts = { "/conf" = "sub/conf" }
env = { A = "1", B = "2", FLAG = "yes" }
[[setup]]
hostname = "schema"
aliases = ["shop-schema-1"]
image = "shop-schema"
entrypoint = []
command = ["make"]
user = "7:7"
workdir = "/src"
after = []
in_order = false
[[client]]
hostname = "load-client"
aliases = ["shop-load-client-1"]
image = "tools"
data = ["/peek"]
takes_faults = false
"##;

#[test]
fn each_key_is_converted_or_listed_as_left_out() {
    let shell = Shell::new();
    shell.sh("mkdir -p sub/conf state; touch db.conf key.txt sub/conf/a state/old; echo TAG=3 >.env; printf 'A=file\\nB=file' >db.env", 0);
    // As an editor on Windows saves it.
    shell.put(
        "compose.yaml",
        &format!("\u{feff}{}", COMPOSE.replace('\n', "\r\n")),
    );
    shell.put(
        "compose.override.yaml",
        "services: { primary: { environment: { B: override } } }",
    );
    let base = "services: { base: { image: base, environment: [A=1, B=1], volumes: ['./conf:/conf'], healthcheck: { test: test -e /up } } }";
    shell.put("sub/base.yaml", base);
    let printed = shell.sh("FROM_SHELL=shell afterimage compose", 0);
    let written = shell.read("cluster.toml");
    assert_eq!(
        toml::from_str::<Value>(&written),
        toml::from_str(EXPECTED),
        "{written}"
    );
    for remark in [
        "the file's key `models`",
        "`build`: build the image first",
        "`cap_add` (load-client)",
        "`deploy.resources` (replica)",
        "`ipv4_address`",
        "the host's files for /var/lib/wal",
        "the services that need --profile debug (debug)",
        "the sharing of data: each machine has its own files (load-client, primary)",
        "the times of `healthcheck`",
        "the volume at /docker.sock",
        "written with their values: TAG",
        "each run reads their values: FROM_SHELL, db.env:A",
    ] {
        assert!(
            printed.contains(remark) && written.contains(remark),
            "{remark}: {printed}"
        );
    }
    shell.refuses("compose", "cluster.toml: it exists already");
    assert_eq!(shell.read("cluster.toml"), written);
    shell.text(
        "compose compose.yaml --profile debug --out sub/cluster.toml",
        0,
    );
    let moved = shell.read("sub/cluster.toml");
    assert!(
        moved.contains(r#"= "../db.conf""#) && moved.contains(r#"hostname = "debug""#),
        "{moved}"
    );
}

#[test]
fn what_would_hide_a_file_an_assertion_or_a_machine_is_kept_or_listed() {
    let shell = Shell::new();
    shell.sh("mkdir conf; touch conf/a one two", 0);
    shell.put(".env", "COMPOSE_PROJECT_NAME=My.App\nCOMPOSE_PROFILES=x,y");
    shell.put(
        "compose.yaml",
        "services:
          a:
            build: .
            hostname: localhost
            command: [old]
            secrets: [one]
            environment: [ANTITHESIS_SDK_LOCAL_OUTPUT=/sdk.json]
            volumes: ['./conf:/etc/database', './conf:/opt/antithesis/test/v1/data', 'run:/run']
          b:
            image: b
            profiles: [y]
            hostname: A
            command: []
            networks: { net: { mac_address: x } }
            volumes: [{ source: v, target: /v, volume: { subpath: x } }]
volumes: { v: { external: true } }
secrets: { one: { file: one }, two: { file: two } }",
    );
    shell.put(
        "compose.override.yaml",
        "services: { a: { command: ['$${name}'], secrets: [two] } }",
    );
    let printed = shell.prints(
        "compose",
        0,
        &[
            "ANTITHESIS_SDK_LOCAL_OUTPUT: the simulator sets it",
            "the `hostname` localhost",
            "the alias A: it means another machine (b)",
            "the volume at /run",
            "an empty `command`",
            "`networks.*.mac_address` (b)",
            "`volume` of a volume (b)",
            "`volumes.*.external` (v)",
        ],
    );
    assert!(!printed.contains("fills in"), "{printed}");
    let expected = "version = 1
        [[node]]
        hostname = 'a'
        aliases = ['myapp-a-1']
        image = 'myapp-a'
        command = ['${name}']
        mounts.'/etc/database' = 'conf'
        mounts.'/opt/antithesis/test/v1/data' = 'conf'
        mounts.'/run/secrets/one' = 'one'
        mounts.'/run/secrets/two' = 'two'
        [[node]]
        hostname = 'b'
        aliases = ['myapp-b-1']
        image = 'b'
        data = ['/v']";
    let written = shell.read("cluster.toml");
    assert_eq!(
        toml::from_str::<Value>(&written),
        toml::from_str(expected),
        "{written}"
    );
}

#[test]
fn a_service_with_a_data_volume_is_a_node_whatever_its_name() {
    let shell = Shell::new();
    let convert = |plain: u32, stateful: u32, expected: &[&str]| {
        let mut text = "services:\n".to_owned();
        for name in ["db-admin", "kv-test", "db-init"] {
            text += &format!("  {name}: {{ image: x, volumes: [/data] }}\n");
        }
        text += "  ui-admin: { image: x }\n";
        text += &format!("  app: {{ image: x, scale: {plain} }}\n");
        text += &format!("  store: {{ image: x, scale: {stateful}, volumes: [/data] }}\n");
        shell.put("compose.yaml", &text);
        shell.sh("rm -f cluster.toml", 0);
        shell.prints("compose", 0, expected)
    };
    let all = "[[node]] app, db-admin, kv-test, store [[helper]] ui-admin [[setup]] db-init";
    convert(1, 1, &[all]);
    let note = "no campaign passes while a service with data takes no faults";
    let text = convert(
        1,
        5,
        &["[[node]] db-admin, kv-test, store [[helper]] app, ui-admin"],
    );
    assert!(!text.contains(note), "{text}");
    convert(1, 6, &["[[helper]] store, ui-admin", note]);
    assert!(!shell.read("cluster.toml").contains("takes_faults ="));
}

#[test]
fn a_variable_is_said_to_be_copied_only_if_its_key_is_written() {
    let shell = Shell::new();
    shell.put(".env", "PW=hunter2\nTAG=7");
    shell.put(
        "compose.yaml",
        "services:
          db:
            image: db:$TAG
            environment: [P=$PW]
            labels: { a: $PW }
            build: { args: [A=$PW] }
            logging: { options: { token: $PW } }
configs: { c: { content: $PW } }",
    );
    let printed = shell.text("compose", 0);
    assert!(printed.contains("with their values: TAG\n"), "{printed}");
    assert!(!shell.read("cluster.toml").contains("hunter2"));
}

#[test]
fn a_bad_file_is_refused_with_its_cause_and_nothing_is_written() {
    let shell = Shell::new();
    shell.refuses("compose", "this directory has none of compose.yaml");
    let level = |number: u32| {
        format!(
            "a{}: &a{0} [{}]\n",
            number + 1,
            format!("*a{number},").repeat(9)
        )
    };
    let bomb = "a0: &a0 x\n".to_owned() + &String::from_iter((0..12).map(level));
    for (text, expected) in [
        ("[]", "no compose file"),
        ("", "no `services`"),
        ("services: [", "line 1"),
        ("services: {}", "no `services`"),
        (
            "services: { a: 1 }",
            "the service a is missing, or no mapping",
        ),
        (
            "services: { a: { ports: [] } }",
            "no `image` and no `build`",
        ),
        (
            "services: { a: { image: '${NEEDED:?set it}' } }",
            "NEEDED must be set: set it",
        ),
        ("services: { a: { extends: a } }", "extends itself"),
        (
            "services: { a: { image: x, command: \"'\" } }",
            "a quote of `command` is not closed",
        ),
        (
            "services: { a: { image: x, depends_on: [b] }, b: { image: x, depends_on: [a] } }",
            "would wait for each other",
        ),
        (
            "services: { a: { image: x, scale: 99999999999 } }",
            "1 to 7 nodes",
        ),
        (
            "services: { a: { image: x, environment: !reset [] } }",
            "reset",
        ),
        (
            "services: { a: { image: x, environment: [$PATH] } }",
            "a variable in the name {$PATH}",
        ),
        (&bomb, "compose.yaml: "),
    ] {
        shell.put("compose.yaml", text);
        shell.refuses("compose", expected);
    }
    assert!(!shell.path("cluster.toml").exists());
}

#[test]
fn what_compose_refuses_or_would_read_differently_is_refused_by_name() {
    let shell = Shell::new();
    shell.put("url.env", "URL=x://$OWN");
    shell.put("json.env", "A={\n  \"b\": 1\n}");
    shell.put("mac.env", "A=1\rB=2\r");
    shell.put(
        "large.env",
        &format!("A={}\n{}", "0".repeat(100_000), "B=$A\n".repeat(700)),
    );
    for (text, expected) in [
        (
            "services: { a: { image: x, scale: '3#' } }",
            "\"3#\" is no number of replicas",
        ),
        (
            "services: { a: { image: x, scale: 2, deploy: { replicas: 3 } } }",
            "differ",
        ),
        (
            "services: { a: { image: x, restart: often } }",
            "`restart` is",
        ),
        (
            "services: { a: { image: x, env_file: no.env } }",
            "no.env does not exist",
        ),
        (
            "services: { a: { image: x, env_file: [{ path: url.env, format: raw }] } }",
            "`format: raw`",
        ),
        (
            "services: { a: { image: x, env_file: json.env } }",
            "json.env: line 2: a name has only",
        ),
        (
            "services: { a: { image: x, env_file: mac.env } }",
            "carriage returns",
        ),
        (
            "services: { a: { image: x, env_file: large.env } }",
            "more than 64 MiB",
        ),
        (
            "services: { a: { image: x, env_file: url.env, environment: [OWN=1] } }",
            "url.env uses OWN",
        ),
        (
            "services: { a: { image: x, command: 'a $PATH && b' } }",
            "write it as a list",
        ),
        ("include: [compose.yaml]", "`include` has a cycle"),
    ] {
        shell.put("compose.yaml", text);
        shell.refuses("compose", expected);
    }
}

/// Converts the project, and returns its `[[node]]` tables as they are written.
fn nodes_of(shell: &Shell, env: &str) -> Vec<Value> {
    shell.sh(&format!("rm -f cluster.toml; {env} afterimage compose"), 0);
    let file: Value = toml::from_str(&shell.read("cluster.toml")).unwrap();
    file["node"].as_array().unwrap().clone()
}

#[test]
fn the_files_are_those_that_compose_takes() {
    let shell = Shell::new();
    shell.sh("mkdir common; ln -s common/base.yaml compose.yaml", 0);
    shell.put(
        "common/base.yaml",
        "services: { a: { image: 'db:${TAG:-0}' } }",
    );
    shell.put(".env", "TAG=1");
    shell.put("compose.override.yml", "# Only a comment.");
    shell.put(
        "compose.override.yaml",
        "services: { a: { image: ignored } }",
    );
    shell.put(
        "more.yaml",
        "include: [common/part.yaml]\nservices:\n  a:\n",
    );
    shell.put(
        "common/part.yaml",
        "services: { b: { image: 'db:$TAG$OWN', user: $OWN, volumes: ['./.env:/e:ro'] } }",
    );
    shell.put("common/.env", "TAG=2\nOWN=3");
    let images = |nodes: &[Value]| {
        Vec::from_iter(nodes.iter().map(|node| node["image"].to_string())).join(" ")
    };
    assert_eq!(images(&nodes_of(&shell, "")), r#""db:1""#);
    let nodes = nodes_of(&shell, "COMPOSE_FILE=compose.yaml:more.yaml");
    assert_eq!(images(&nodes), r#""db:1" "db:13""#);
    assert_eq!(nodes[1]["user"].as_str(), Some("{$common/.env:OWN}"));
    assert_eq!(nodes[1]["mounts"]["/e"].as_str(), Some("common/.env"));
    for (line, expected) in [
        ("COMPOSE_FILE=no.yaml", "COMPOSE_FILE names \"no.yaml\""),
        (
            "COMPOSE_FILE=common/part.yaml",
            "a second file of variables",
        ),
    ] {
        shell.put(".env", line);
        shell.refuses("compose --out other.toml", expected);
    }
}

#[test]
fn values_are_merged_and_spelled_as_compose_does_it() {
    let shell = Shell::new();
    shell.put("a.env", "HIDDEN=1");
    shell.put(
        "compose.yaml",
        &format!(
            r#"name: shop
x-one: &one 1
x-many: [{}]
services:
  a:
    image: db
    user: ""
    entrypoint: old
    command: run "a\qb" $$(c d) 2>e
    env_file: a.env
    environment: {{ A: 1.0, B: 0755, C: 1e6, E: 09, F: "09", D: $COMPOSE_PROJECT_NAME, HIDDEN: }}
    networks: {{ default: {{ aliases: [kept] }} }}
    deploy: {{ restart_policy: {{ condition: on-failure, max_attempts: 2 }} }}
  b: {{ image: db, links: [a] }}"#,
            "*one,".repeat(120)
        ),
    );
    shell.put(
        "compose.override.yaml",
        "services: { a: { entrypoint: null, networks: { default: null } } }",
    );
    let expected = "hostname = 'a'
        aliases = ['kept', 'shop-a-1']
        image = 'db'
        command = ['run', 'aqb', '$(c d)']
        restart = 'on-failure:2'
        env = { A = '1', B = '493', C = '1e+06', D = 'shop', E = '9', F = '09' }";
    let nodes = nodes_of(&shell, "COMPOSE_PROJECT_NAME=");
    assert_eq!(nodes[0], toml::from_str(expected).unwrap());
    assert_eq!(nodes[1]["after"], vec!["a"].into());
}

#[test]
fn the_members_of_a_cluster_take_the_faults_and_their_lost_sharing_is_listed() {
    let shell = Shell::new();
    shell.sh("mkdir -p common/inner; touch common/inner/a conf", 0);
    shell.put(
        "compose.yaml",
        "services:
          api: { image: api, volumes: [/data, './common:/c', './conf:/conf:ro'] }
          store: { image: db, scale: 7, volumes: ['v:/data', './common/inner:/c:ro', './conf:/conf:ro'] }",
    );
    let expected = [
        "[[node]] store [[helper]] api",
        "the sharing of inner: each machine has its own files (api, store)",
        "the sharing of v: each machine has its own files (store)",
    ];
    assert!(
        !shell
            .prints("compose", 0, &expected)
            .contains("sharing of conf")
    );
}

#[test]
fn steps_that_run_once_follow_only_their_dependencies_and_replicas_have_their_names() {
    let shell = require!(with_base_image());
    shell.put(
        "compose.yaml",
        "name: shop
services:
  a-init: { image: base, command: sh -c 'until nc shop-db-2 80; do sleep 1; done' }
  z-init: { image: base, command: ['true'] }
  cache: { image: base, command: nc -ll -p 80 -e true }
  db:
    image: base
    scale: 2
    command: nc -ll -p 80 -e hostname
    healthcheck: { test: [CMD, 'true'] }
    depends_on: { z-init: { condition: service_completed_successfully } }
  founder: { image: base, restart: 'no', command: nc shop-db-1 80, depends_on: [db] }",
    );
    shell.prints(
        "compose --images images",
        0,
        &["[[setup]] a-init, founder, z-init"],
    );
    shell.put(
        "a.plan",
        "plan 4\nscenario case\ncluster nodes=3 duration_ms=200",
    );
    let trace = shell.runs_to_its_end("replay a.plan --cluster cluster.toml --trace");
    for name in ["db-2", "db-3"] {
        let is_answer = |line: &str| line.contains(" log ") && line.ends_with(name);
        assert!(trace.lines().any(is_answer), "{name}: {trace}");
    }
}

#[test]
fn a_compose_file_alone_gets_a_verdict() {
    let shell = require!(with_base_image());
    let service = "{ image: base, volumes: [/data], healthcheck: { test: 'true' }, \
                   command: sh -c 'mkdir /data/lock && exec sleep 9999', \"x\\n[[node]]\": 1 }";
    shell.put("compose.yaml", &format!("services: {{ db: {service} }}"));
    shell.text("compose --images images", 0);
    shell.prints(
        "cluster cluster.toml --seeds 1 --no-shrink",
        1,
        &["n1 does not start again", "n1 is db"],
    );
}

/// The node compares what it gets with `/expected`, prints it, and does not start again after a kill.
const WITH_SECRETS: &str = r#"
services:
  db:
    image: base
    entrypoint: [sh, /start, "${IN_ENTRYPOINT}"]
    command: --password '$PASSWORD' ${FLAGS:-none}
    env_file: db.env
    environment: { URL: "x://${URL}/", TOKEN: , PEER: "${PEER}" }
    healthcheck: { test: "test $IN_HEALTH = $$(cat /health)" }
    networks: { net: { ipv4_address: 10.5.0.2 } }
    volumes: ["./start:/start", "./expected:/expected", "./health:/health", "./keys:/run/secrets/keys", "./app:/app"]
    secrets: [password, { source: moved, target: /etc/moved }]
secrets: { password: { file: password.txt }, moved: { file: moved.txt } }
"#;
const SECRETS: &str = "TOKEN=secret-1 INNER=secret-2";

fn with_secrets() -> Result<Shell, String> {
    let shell = with_base_image()?;
    shell.put("compose.yaml", WITH_SECRETS);
    shell.put(
        ".env",
        "PASSWORD='secret-3 {name}'\nFLAGS=-a \"secret-4 b\"\nURL=me:$INNER\nPEER=10.5.0.2:80\n\
         IN_ENTRYPOINT=secret-5\nIN_HEALTH=secret-6\nSHARED=secret-7",
    );
    shell.put("db.env", "KEY='secret-8\nsecret-9'\nCOPY=$SHARED");
    shell.put("health", "secret-6");
    shell.put("password.txt", "secret-of-a-file\n");
    shell.put("linked.txt", "secret-with-a-target\n");
    shell.sh(
        "mkdir keys app; ln -s linked.txt moved.txt; ln -s production app/.env",
        0,
    );
    shell.put("keys/db", "secret-in-a-directory\n");
    shell.put(
        "app/production",
        "MODE=public-mode\nDB_PASSWORD=x7?secret-that-is-mounted\n",
    );
    shell.put(
        "expected",
        "secret-5|--password|secret-3 {name}|-a|secret-4 b|x://me:secret-2/|secret-1|10.0.0.1:80|\
         secret-8\nsecret-9|secret-7|",
    );
    shell.put(
        "start",
        r#"printf '%s|' "$@" "$URL" "$TOKEN" "$PEER" "$KEY" "$COPY" | cmp - /expected || exit 2
        mkdir /data/lock && exec sleep 9999
        echo "got $TOKEN $URL $1 $3 $KEY $COPY $(cat /run/secrets/password)" $(cat /etc/moved /run/secrets/keys/db /app/.env); exit 1"#,
    );
    shell.sh(
        &format!("{SECRETS} afterimage compose --images images >compose.log"),
        0,
    );
    shell.sh(
        r#"sed -i 's/^version = 1/&\nfaults = ["kill"]/' cluster.toml"#,
        0,
    );
    Ok(shell)
}

#[test]
fn a_private_file_in_a_mounted_directory_makes_the_reports_private() {
    let shell = require!(with_secrets());
    let campaign = "afterimage cluster cluster.toml --seeds 1 --no-shrink --json a.json";
    // Values from the environment would make them private anyway.
    shell.sh(
        &format!("printf '%s\\n' {SECRETS} | cat - .env >new; mv new .env"),
        0,
    );
    for mode in ["644", "600"] {
        let prepare = format!(
            "umask 022; rm -f a.json; chmod -R a+rX *; chmod 644 .env; chmod {mode} keys/db"
        );
        shell.sh(&format!("{prepare}; {campaign}"), 1);
        assert_eq!(shell.sh("stat -c %a a.json", 0).trim(), mode);
    }
}

#[test]
fn a_program_gets_the_values_of_variables_and_no_output_has_them() {
    let shell = require!(with_secrets());
    let run = |line: &str, status| shell.sh(&format!("{SECRETS} afterimage {line}"), status);
    let campaign =
        "cluster cluster.toml --seeds 1 --no-shrink --out seeds --json a.json --junit a.xml";
    let mut output = run(campaign, 1);
    assert!(output.contains("got {$TOKEN} x://{$URL}/"), "{output}");
    assert!(output.contains("{/run/secrets/password}"), "{output}");
    output += &run(
        "replay seeds/*.toml --trace --html a.html --events a.jsonl",
        1,
    );
    let of_mounts = "{/etc/moved} {/run/secrets/keys/db} MODE=public-mode DB_PASSWORD={/app/.env}";
    assert!(shell.read("a.jsonl").contains(of_mounts), "{output}");
    shell.sh("rm -r state", 0);
    let refusal = run("replay seeds/*.toml", 2);
    assert!(refusal.contains("TOKEN={$TOKEN}"), "{refusal}");
    output += &refusal;
    output += &shell.sh("cat seeds/* a.* cluster.toml compose.log", 0);
    assert!(!output.contains("secret-"), "{output}");
}

#[test]
fn a_variable_that_has_no_value_any_more_is_named() {
    let shell = require!(with_secrets());
    let campaign = "cluster cluster.toml --seeds 1 --no-shrink --out seeds";
    let missing = "set INNER in your environment or in .env, TOKEN in your environment or in .env";
    shell.refuses(campaign, missing);
    shell.sh(&format!("{SECRETS} afterimage {campaign}"), 1);
    shell.prints("replay seeds/*.toml", 2, &[missing]);

    // A CI has its secrets in the environment, and no `.env`.
    shell.sh("mv .env old.env; mv db.env old-db.env", 0);
    let replay = format!(
        "{SECRETS} PASSWORD='secret-3 {{name}}' FLAGS='-a \"secret-4 b\"' URL=me:secret-2 PEER=10.5.0.2:80 \
         IN_ENTRYPOINT=secret-5 IN_HEALTH=secret-6 SHARED=secret-7 afterimage replay seeds/*.toml"
    );
    let text = shell.sh(&replay, 2);
    assert!(text.contains("set COPY in db.env, KEY in db.env"), "{text}");
    shell.sh("mv old-db.env db.env", 0);
    assert!(shell.sh(&replay, 1).contains("does not start again"));

    shell.put(".env", "A=1\nB=${secret-0");
    let text = shell.prints(campaign, 2, &[".env: line 2"]);
    assert!(!text.contains("secret-"), "{text}");
}

#[test]
fn a_cluster_file_is_as_private_as_its_compose_files() {
    let shell = require!(with_base_image());
    shell.put(
        "compose.yaml",
        "services:\n  db:\n    extends: { file: common.yaml, service: db }\n",
    );
    shell.put(
        "common.yaml",
        "services:\n  db:\n    image: base\n    command: [sleep, '9']\n",
    );
    for mode in ["644", "600"] {
        let convert = "umask 022; rm -f cluster.toml; afterimage compose --images images >log";
        let line =
            format!("chmod 755 .; chmod {mode} common.yaml; {convert}; stat -c %a cluster.toml");
        assert_eq!(shell.sh(&line, 0).trim(), mode);
    }
}
