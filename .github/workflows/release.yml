# For a tag vVERSION: builds and tests the release on x86-64 and arm64, attaches it to a draft release, and publishes it to
# each registry whose secret is set. `scripts/checks/release --workflow` runs these commands locally, except the "Set up" steps
# and the tests that scripts/checks/binary starts.
name: release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

env:
  # The Go module's path, the image's name and the packages' links are derived from this address.
  RELEASE_REPOSITORY: ${{ github.server_url }}/${{ github.repository }}

jobs:
  build:
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    container:
      # The binaries need the glibc that they were built with or a later one, so they are built on Debian 12.
      image: rust:1-bookworm
      # The tests of the packages create mount and network namespaces.
      options: --privileged --init
    timeout-minutes: 240
    steps:
      - uses: actions/checkout@11bd71901bbe5b1630ceea73d27597364c9af683 # v4.2.2
        with:
          persist-credentials: false
      - uses: actions/setup-node@49933ea5288caeca8642d1e84afbd3f7d6820020 # v4.4.0
        with:
          node-version: 22
      - uses: azure/setup-helm@b9e51907a09c216f16ebe8536097933489208112 # v4.3.0
      - name: Set up git and Rust
        # The checkout belongs to the runner's user, and the container runs as root.
        run: |
          git config --system --add safe.directory "$GITHUB_WORKSPACE"
          rustup toolchain install stable --no-self-update
      - run: scripts/release --out target/files
      - run: scripts/checks/release target/files
      - run: scripts/checks/binary target/files
      - uses: actions/upload-artifact@ea165f8d65b6e75b540449e92b4886f43607fa02 # v4.6.2
        with:
          name: build-${{ matrix.runner }}
          path: target/files
          if-no-files-found: error

  draft:
    needs: build
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@11bd71901bbe5b1630ceea73d27597364c9af683 # v4.2.2
        with:
          persist-credentials: false
      - uses: actions/download-artifact@d3f86a106a0bac45b974a628896c90dbdf5c8093 # v4.3.0
        with:
          pattern: build-*
          path: target/built
      - run: scripts/packaging/merge-release target/files target/built/*
      - uses: actions/upload-artifact@ea165f8d65b6e75b540449e92b4886f43607fa02 # v4.6.2
        with:
          name: release
          path: target/files
          overwrite: true
      - run: scripts/packaging/publish github target/files
        env:
          PUBLISH_TOKEN: ${{ github.token }}

  # One job for each registry, so that you can run a failed one again by itself.
  publish:
    needs: draft
    strategy:
      fail-fast: false
      matrix:
        include:
          - { target: pypi, secret: PYPI_TOKEN }
          - { target: npm, secret: NPM_TOKEN }
          - { target: crates, secret: CRATES_TOKEN }
          # A GitHub token that may write this repository's contents.
          - { target: go, secret: GO_TOKEN }
          # A classic GitHub token with the scope write:packages. Make the image and the chart public after their first push.
          - { target: oci, secret: OCI_TOKEN }
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@11bd71901bbe5b1630ceea73d27597364c9af683 # v4.2.2
        with:
          persist-credentials: false
      - uses: actions/download-artifact@d3f86a106a0bac45b974a628896c90dbdf5c8093 # v4.3.0
        with:
          name: release
          path: target/files
      - name: Set up uv
        if: matrix.target == 'pypi'
        run: pipx install "$(grep '^uv==' scripts/packaging/tests/requirements.txt)"
      - run: scripts/packaging/publish ${{ matrix.target }} target/files
        env:
          PUBLISH_TOKEN: ${{ secrets[matrix.secret] }}
