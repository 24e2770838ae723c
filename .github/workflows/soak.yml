name: Soak

on:
  schedule:
    - cron: "17 1 * * *"
  workflow_dispatch:

permissions:
  contents: read

concurrency: soak

jobs:
  soak:
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    steps:
      # The tests build earlier releases from the history.
      - uses: actions/checkout@v6
        with: { fetch-depth: 0, persist-credentials: false }
      - uses: actions/setup-node@v6
        with: { node-version: 26, cache: npm }
      - uses: actions/setup-go@v6
        with: { go-version: "1.26", cache-dependency-path: "**/go.mod" }
      - name: Restore the progress on this commit
        uses: actions/cache/restore@v5
        with:
          path: target/soak.json
          key: soak-${{ github.sha }}-${{ github.run_id }}-${{ github.run_attempt }}
          restore-keys: soak-${{ github.sha }}-
      # After its limit, the soak still finishes the search that it has begun.
      - run: npm run soak -- --minutes 240
        timeout-minutes: 345
      - name: Save the progress
        if: ${{ !cancelled() }}
        uses: actions/cache/save@v5
        with:
          path: target/soak.json
          key: soak-${{ github.sha }}-${{ github.run_id }}-${{ github.run_attempt }}
