# The whole campaign on eight runners, every night. Copy it to .github/workflows/.
# Each shard begins with last night's corpus. The job `merge` joins their corpora for the next night.
# For your own protocol, run your `main_of` program instead, in both jobs.
name: nightly campaign
on:
  schedule: [{ cron: "17 2 * * *" }]
  workflow_dispatch:
concurrency: nightly-campaign

env:
  RUSTUP_TOOLCHAIN: "1.100"

jobs:
  shard:
    runs-on: ubuntu-latest
    strategy:
      fail-fast: false
      matrix:
        shard: [0, 1, 2, 3, 4, 5, 6, 7]
    steps:
      - uses: actions/checkout@v4
      - uses: actions/cache/restore@v4
        with:
          path: corpus
          key: corpus-${{ github.run_id }}
          restore-keys: corpus-
      - run: mkdir -p corpus && find corpus -type f | sort > before.txt
      # Unlike the date, the ID is the same for a shard that starts late or is run again.
      - run: >-
          cargo sim run --full --corpus corpus --time 1h --keep-going
          --shard ${{ matrix.shard }}/8 --first-seed "night-$GITHUB_RUN_ID"
          --json part-${{ matrix.shard }}.json
      - if: always()
        run: tar -czf corpus-${{ matrix.shard }}.tgz corpus
      - if: always()
        run: find corpus -type f | sort | comm -23 before.txt - > removed-${{ matrix.shard }}.txt
      - uses: actions/upload-artifact@v4
        if: always()
        with:
          name: part-${{ matrix.shard }}
          overwrite: true
          path: |
            part-*.json
            corpus-*.tgz
            removed-*.txt
            target/afterimage

  merge:
    needs: shard
    if: always()
    runs-on: ubuntu-latest
    steps:
      - uses: actions/checkout@v4
      - uses: actions/download-artifact@v4
        with: { pattern: part-*, merge-multiple: true }
      - run: for part in corpus-*.tgz; do tar -xzf "$part"; done
      # The shards that had no time for a superseded plan still have it.
      - run: cat removed-*.txt | xargs -r rm -f --
      - uses: actions/cache/save@v4
        with:
          path: corpus
          key: corpus-${{ github.run_id }}-${{ github.run_attempt }}
      - if: always()
        run: cargo sim merge part-*.json --json campaign.json
      - uses: actions/upload-artifact@v4
        if: always()
        with: { name: campaign, path: campaign.json, overwrite: true }
