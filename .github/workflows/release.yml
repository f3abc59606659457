# Builds the wheel and the archive, tests them, and keeps them as artifacts. It publishes nothing.
name: release
on:
  push:
    tags: ["v*"]
  workflow_dispatch:

permissions:
  contents: read

env:
  RUSTUP_TOOLCHAIN: "1.100"

jobs:
  dist:
    runs-on: ubuntu-latest
    timeout-minutes: 40
    steps:
      - uses: actions/checkout@v4
      - run: sudo apt-get update && sudo apt-get install -y fuse3 just
      # The tutorial shows the reports of checks that run in namespaces.
      - run: sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0
      - run: just dist
      - run: .ci/wheel target/dist/*.whl
      - uses: actions/upload-artifact@v4
        with: { name: dist, path: target/dist }
