# A cluster of your own servers on eight runners, every night. Copy it to .github/workflows/.
# Write ci/install, which puts `afterimage` and the programs of the cluster file on the PATH.
name: nightly cluster
on:
  schedule: [{ cron: "17 2 * * *" }]
  workflow_dispatch:
concurrency: nightly-cluster
env:
  CLUSTER: cluster.toml

jobs:
  shard:
    runs-on: ubuntu-latest
    strategy:
      fail-fast: false
      matrix:
        shard: [0, 1, 2, 3, 4, 5, 6, 7]
    steps:
      - uses: actions/checkout@v4
      - run: ci/install
      # The simulated machines need user namespaces.
      - run: sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0
      # Unlike the date, the ID is the same for a shard that starts late or is run again.
      - run: >-
          afterimage cluster "$CLUSTER" --time 1h --keep-going
          --shard ${{ matrix.shard }}/8 --first-seed "night-$GITHUB_RUN_ID"
          --json part-${{ matrix.shard }}.json
      - uses: actions/upload-artifact@v4
        if: always()
        with:
          name: part-${{ matrix.shard }}
          overwrite: true
          path: |
            part-*.json
            target/afterimage

  merge:
    needs: shard
    if: always()
    runs-on: ubuntu-latest
    steps:
      - uses: actions/checkout@v4
      - run: ci/install
      - uses: actions/download-artifact@v4
        with: { pattern: part-*, merge-multiple: true }
      - run: afterimage merge part-*.json --json campaign.json
      - uses: actions/upload-artifact@v4
        if: always()
        with: { name: campaign, path: campaign.json, overwrite: true }
