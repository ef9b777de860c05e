# Runs both test suites for each pull request, and for each push to main.
name: test

on:
  pull_request:
  push:
    branches: [main]

permissions:
  contents: read

concurrency:
  group: test-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  test:
    runs-on: ubuntu-24.04
    container:
      # Some tests need root and Debian's packages, and a skipped check fails the run.
      image: rust:1-bookworm
      # Those tests create mount and network namespaces.
      options: --privileged --init
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          # The compatibility checks take earlier releases from the history.
          fetch-depth: 0
          persist-credentials: false
      - uses: actions/setup-node@820762786026740c76f36085b0efc47a31fe5020 # v7.0.0
        with:
          # The oldest version that the TypeScript library supports.
          node-version: 20
      # The scripts use it to install the tools that Debian lacks.
      - uses: mamba-org/setup-micromamba@d7c9bd84e824b79d2af72a2d4196c7f4300d3476 # v3.0.0
      - name: Set up git and Rust
        # The checkout belongs to the runner's user, and the container runs as root.
        run: |
          git config --system --add safe.directory "$GITHUB_WORKSPACE"
          rustup toolchain install stable --component clippy,rustfmt --no-self-update
      - run: .ci/run
