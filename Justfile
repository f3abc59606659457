# Short names for everyday commands. All of them are plain cargo underneath.

# Lists the recipes.
default:
    @just --list --unsorted

# A campaign: `just run --seeds 2000 --keep-going`.
run *args:
    cargo sim run {{args}}

# Format, lints, `cargo test` and the madsim suites: `just check`, or `just check doc`.
check *parts:
    .ci/check {{parts}}

# The tests of every published crate.
test *args:
    cargo test {{args}}

# Every file in seeds/.
regress *args:
    cargo sim regress {{args}}

# One run again: `just replay 0x2a --trace`.
replay seed_or_file *args:
    cargo sim replay {{seed_or_file}} {{args}}

# A process that appends to a real disk, killed this many times.
kill rounds="1000":
    cargo test --release --package afterimage-engine-tests --no-default-features --test kill -- rounds {{rounds}}

# The same, but it is the filesystem that dies, and loses what was not synced. For root.
shutdown rounds="160":
    cargo test --release --package afterimage-engine-tests --no-default-features --test kill -- shutdowns {{rounds}}

# The threads of the production host under a scheduler, in so many interleavings.
interleave rounds="100000":
    AFTERIMAGE_ROUNDS={{rounds}} cargo test --release --package afterimage-engine-shuttle

# The property tests of the simulated disk, with new random cases.
properties cases="100000":
    PROPTEST_RNG_SEED=$(date +%s) PROPTEST_CASES={{cases}} cargo test --package afterimage-disk-tests --test afterimage_disk properties

# The verdicts of the search for missing syncs against a naive enumeration, with new random cases.
verdicts cases="2000":
    AFTERIMAGE_VERDICT_SEED=$(date +%s) AFTERIMAGE_VERDICT_CASES={{cases}} cargo test --package afterimage-disk-tests --test integration verdicts::properties

# Arbitrary bytes into a decoder, for as long as you like: `just fuzz segment`.
fuzz target *args:
    cargo +nightly fuzz run --fuzz-dir dev/fuzz {{target}} {{args}}

# The stores for OpenRaft, with its own test suite.
openraft *args:
    cargo test --package afterimage-openraft {{args}}

# OpenRaft on the engine in the simulated cluster: `just openraft-sim --seeds 500`.
openraft-sim *args:
    cargo sim run --scenario openraft-3 {{args}}

# Tests that OpenRaft passes, that its runs are deterministic, and that planted bugs are found.
openraft-sim-test *args:
    cargo test --release --target-dir target/openraft --package afterimage-openraft-sim {{args}}

# tikv's raft as a second opinion on the core: same messages, same decisions.
oracle *args:
    cargo test --package afterimage-oracle {{args}}

# The simulated disks for madsim, and then the same crate on real tokio.
madsim *args:
    cargo madsim {{args}}
    cargo test --package afterimage-madsim {{args}}

# The server on real sockets and files, and then its short campaign under madsim.
server:
    cargo test --package afterimage-server
    cargo server-sim

# A soak of real server processes: this many rounds of random faults, on new clusters after every 50.
server-kill rounds="500" first_seed="1":
    cargo sim --version
    cargo test --package afterimage-server --no-run
    for seed in $(seq {{first_seed}} $(({{first_seed}} + ({{rounds}} - 1) / 50))); do echo "seed $seed"; \
        AFTERIMAGE_SEED=$seed AFTERIMAGE_ROUNDS=$(({{rounds}} < 50 ? {{rounds}} : 50)) \
        cargo test --package afterimage-server processes::kill -- --nocapture || exit; done

# A cluster of the last release, built from the history, is upgraded under load.
server-upgrade:
    server/tests/upgrade/build-released
    cargo test --package afterimage-server --test integration upgrade::

# A long campaign of the server under madsim.
server-campaign seeds="10000":
    MADSIM_TEST_NUM={{seeds}} cargo server-sim --profile campaign -- --exact campaign --nocapture

# A real log directory: `just log verify DIR`.
log *args:
    cargo sim log {{args}}

# Each known bug planted in turn.
mutants *args:
    cargo sim mutants {{args}}

# Renews the seed files, the seeds of the seeded bugs, and the generated tables of the docs.
renew *args:
    .ci/renew {{args}}

# Every subset of what is pending, three crashes in a row: the better part of an hour.
explore-all *args:
    cargo sim explore --level 4 --depth 3 {{args}}

# The model checker with larger bounds, one search at a time: `just model-check`, or `just model-check founder`.
model-check search="":
    AFTERIMAGE_MODEL=large cargo test --package afterimage-engine --lib model::tests::{{search}} -- --test-threads 1 --nocapture

# The default campaign against 150 mechanical changes of the storage code: `just mutate --seed 2`.
mutate *args:
    .ci/check python
    target/lint/bin/python .ci/mutate {{args}}

# The default campaign against 20 model-written bugs on which it is not tuned.
unseen-bugs: (mutate "--count 0 --bugs .ci/unseen-bugs.json")

# The lines of the engine that the default campaign never runs. Needs LLVM's tools.
coverage:
    .ci/coverage

# A long campaign, to the end whatever it finds: 10,000 seeds of each scenario.
campaign *args:
    cargo sim run --seeds 10000 --keep-going {{args}}

# The campaign templates on a real Slurm and a real Kubernetes API server. For root.
schedulers *args:
    .ci/schedulers {{args}}

# The engine against bare loops and other logs: see dev/bench/README.md.
bench *args:
    cd dev/bench && cargo run --release -- {{args}}

# Three nodes of the server beside etcd and OpenRaft: see dev/bench/README.md. Needs etcd.
bench-cluster *args:
    cd dev/bench/cluster && cargo build --release && cargo run --release -- {{args}}

# A tokio service in afterimage-service, turmoil and madsim: see dev/bench/README.md. Needs perf.
bench-service *ways:
    dev/bench/service/run {{ways}}

# Each interface on a usual input and on ten times as much: see dev/bench/README.md.
bench-interfaces *args:
    dev/bench/interfaces/run {{args}}

# Simulated time per second on one core.
bench-sim:
    cargo sim run --seeds 100 --jobs 1

# The manual as a site, in target/book. With `--no-samples` it needs only mdbook and Python.
book *args:
    .ci/book {{args}}

# Takes the pictures in docs/ again, from real runs. Needs chromium.
pictures *args:
    .ci/book --pictures {{args}}

# Copies the files of examples/ into the tutorials.
include:
    .ci/include

# The wheel and the release archive, in target/dist: see docs/install.md.
dist:
    scenarios/python/dist

# What the user docs of the last release show, against today's code: see docs/install.md.
released:
    cargo sim --version
    PATH="$PWD/target/debug:$PATH" .ci/released commands
    PATH="$PWD/target/debug:$PATH" .ci/released examples

# Formatting and lints alone.
lint:
    .ci/check format python clippy

# The main job of CI. It expects root, and installs packages.
ci:
    .ci/run
    .ci/beside
