# One campaign on eight runners, every night. The first seed is drawn from the date, so that no
# night repeats another one. Copy it to .github/workflows/.
name: nightly campaign
on:
  schedule: [{ cron: "17 2 * * *" }]
  workflow_dispatch:

jobs:
  shard:
    runs-on: ubuntu-latest
    strategy:
      fail-fast: false
      matrix:
        shard: [0, 1, 2, 3, 4, 5, 6, 7]
    steps:
      - uses: actions/checkout@v4
      - run: >-
          cargo sim run --shard ${{ matrix.shard }}/8 --first-seed "$(date +%F)"
          --seeds 100000 --time 1h --keep-going --json part-${{ matrix.shard }}.json
      - uses: actions/upload-artifact@v4
        if: always()
        with:
          name: part-${{ matrix.shard }}
          path: |
            part-*.json
            target/afterimage

  merge:
    needs: shard
    if: always()
    runs-on: ubuntu-latest
    steps:
      - uses: actions/checkout@v4
      - uses: actions/download-artifact@v4
        with: { pattern: part-*, merge-multiple: true }
      - run: cargo sim merge part-*.json --json campaign.json
      - uses: actions/upload-artifact@v4
        if: always()
        with: { name: campaign, path: campaign.json }
