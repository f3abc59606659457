name: ci
on: [push, pull_request]

env:
  RUSTUP_TOOLCHAIN: "1.100"

jobs:
  gate:
    runs-on: ubuntu-latest
    timeout-minutes: 50
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-node@v4
        with: { node-version: 26 }
      # The tests of isolated checks need user namespaces.
      - run: sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0
      - run: sudo env "PATH=$PATH" "HOME=$HOME" "RUSTUP_TOOLCHAIN=$RUSTUP_TOOLCHAIN" .ci/run

  beside:
    runs-on: ubuntu-latest
    timeout-minutes: 50
    steps:
      - uses: actions/checkout@v4
      - run: sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0
      - run: sudo env "PATH=$PATH" "HOME=$HOME" "RUSTUP_TOOLCHAIN=$RUSTUP_TOOLCHAIN" .ci/beside

  # The trait and the simulated disk are for every system; the real one is for Linux.
  portable:
    strategy:
      fail-fast: false
      matrix:
        os: [macos-latest, windows-latest]
    runs-on: ${{ matrix.os }}
    env:
      AFTERIMAGE_NO_SANDBOX: 1
    steps:
      - uses: actions/checkout@v4
      - run: cargo test --package afterimage-fs --package afterimage-disk --package afterimage-disk-tests

  # The site, with its search and its sample reports.
  book:
    runs-on: ubuntu-latest
    steps:
      - uses: actions/checkout@v4
      - run: sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0
      - run: sudo apt-get update -qq && sudo apt-get install -y -qq redis-server python3-redis
      - run: cargo install --locked mdbook@0.5.4
      - run: .ci/book
      - uses: actions/upload-pages-artifact@v3
        with: { path: target/book }

  # In the repository's settings, the source of Pages must be "GitHub Actions".
  deploy:
    if: github.event_name == 'push' && github.ref == 'refs/heads/main'
    needs: book
    runs-on: ubuntu-latest
    concurrency: pages
    permissions: { pages: write, id-token: write }
    environment:
      name: github-pages
      url: ${{ steps.deployment.outputs.page_url }}
    steps:
      - id: deployment
        uses: actions/deploy-pages@v4

  # OpenRaft in the simulated cluster. It needs a release build of its own.
  openraft-sim:
    runs-on: ubuntu-latest
    steps:
      - uses: actions/checkout@v4
      - run: cargo test --locked --release --package afterimage-openraft-sim

  # What shares no build with .ci/run: the oracle, other features, and the tutorials
  # as a reader builds them.
  tools:
    runs-on: ubuntu-latest
    steps:
      - uses: actions/checkout@v4
      - run: sudo apt-get update -qq && sudo apt-get install -y -qq libleveldb-dev librocksdb-dev liblmdb-dev
      - run: .ci/tools
      - run: .ci/outside

  # Seeds that only this commit has.
  seeds:
    runs-on: ubuntu-latest
    steps:
      - uses: actions/checkout@v4
      - run: cargo sim run --first-seed "$GITHUB_SHA" --time 10m --keep-going
