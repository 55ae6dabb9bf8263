# The two test commands of the README, for each push. The workflow `release` runs them for a tag.
name: test

on:
  push:
    branches: ["**"]
  pull_request:
  workflow_call:

permissions:
  contents: read

concurrency:
  group: test-${{ github.ref }}
  cancel-in-progress: true

jobs:
  cargo-test:
    runs-on: ubuntu-latest
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@11d5960a326750d5838078e36cf38b85af677262 # v4.4.0
      - run: cargo test --locked --no-fail-fast
        env:
          CARGO_INCREMENTAL: 0

  test:
    runs-on: ubuntu-latest
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@11d5960a326750d5838078e36cf38b85af677262 # v4.4.0
      - uses: ./.github/debian
        with:
          # The part containers needs cgroup v1 and micromamba, and hosted runners have neither.
          command: CARGO_INCREMENTAL=0 ./test --without advisories --without containers
