# `npm run test:full`, in parallel jobs.
name: Full tests

on:
  workflow_call:
  workflow_dispatch:

permissions:
  contents: read

jobs:
  full:
    strategy:
      fail-fast: false
      matrix:
        node: [20, 26]
        # A fraction selects every sixth TypeScript test file.
        tests: [1/6, 2/6, 3/6, 4/6, 5/6, 6/6, python, rust, go]
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    env:
      TESTS: ${{ matrix.tests }}
    steps:
      # The tests build earlier releases from the history.
      - uses: actions/checkout@v6
        with: { fetch-depth: 0, persist-credentials: false }
      - uses: actions/setup-node@v6
        with: { node-version: "${{ matrix.node }}", cache: npm }
      - uses: actions/setup-go@v6
        with: { go-version: "1.26", cache-dependency-path: "**/go.mod" }
      # The long tests install their tools with micromamba, and are skipped without it.
      - uses: mamba-org/setup-micromamba@v2
        with: { init-shell: none }
      - run: .ci/install
      - if: ${{ !contains(matrix.tests, '/') }}
        run: npm run test:full -- --part "$TESTS"
      - if: contains(matrix.tests, '/')
        run: git ls-files 'test/*.test.ts' | split --number="r/$TESTS" | xargs npm run test:full --
