# For a tag vVERSION: builds and tests the release on x86-64 Linux, arm64 Linux and macOS, attaches it to a draft release,
# and publishes it to each configured registry. `scripts/checks/release --workflow` runs these commands locally, except the
# job `test`, the "Set up" steps, scripts/checks/platforms and the tests that scripts/checks/binary starts.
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
  # As in test.yml, but without a cache, and with the slow checks on the test build.
  test:
    runs-on: ubuntu-24.04
    container:
      image: rust:1-bookworm
      options: --privileged --init
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          fetch-depth: 0
          persist-credentials: false
      - uses: actions/setup-node@820762786026740c76f36085b0efc47a31fe5020 # v7.0.0
        with:
          node-version: 26
      - uses: mamba-org/setup-micromamba@d7c9bd84e824b79d2af72a2d4196c7f4300d3476 # v3.0.0
      - name: Set up git and Rust
        run: |
          git config --system --add safe.directory "$GITHUB_WORKSPACE"
          rustup toolchain install "$(cat .ci/rust-version)" --component clippy,rustfmt --no-self-update
          echo "RUSTUP_TOOLCHAIN=$(cat .ci/rust-version)" >>"$GITHUB_ENV"
      - run: scripts/test --all
      - run: scripts/test --slow

  build:
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    container:
      # The container image takes its shell and libraries from this system.
      image: rust:1-bookworm
      # The tests of the packages create mount and network namespaces.
      options: --privileged --init
    timeout-minutes: 300
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: actions/setup-node@820762786026740c76f36085b0efc47a31fe5020 # v7.0.0
        with:
          node-version: 26
      - uses: azure/setup-helm@9bc31f4ebc9c6b171d7bfbaa5d006ae7abdb4310 # v5.0.1
      # It installs the old glibc for scripts/checks/platforms.
      - uses: mamba-org/setup-micromamba@d7c9bd84e824b79d2af72a2d4196c7f4300d3476 # v3.0.0
      - name: Set up git and Rust
        # The checkout belongs to the runner's user, and the container runs as root.
        run: |
          git config --system --add safe.directory "$GITHUB_WORKSPACE"
          rustup toolchain install "$(cat .ci/rust-version)" --component clippy,rustfmt --no-self-update
          echo "RUSTUP_TOOLCHAIN=$(cat .ci/rust-version)" >>"$GITHUB_ENV"
      - run: scripts/release --out target/files
      - run: scripts/checks/release target/files
      - run: scripts/checks/binary target/files
      - run: PUNCTUAL_BIN=target/shipped/punctual STATIC_BIN=target/static/punctual scripts/checks/platforms glibc static
      - uses: actions/upload-artifact@043fb46d1a93c77aae656e7c1c64a875d1fc6a0a # v7.0.1
        with:
          name: build-${{ matrix.runner }}
          path: target/files
          if-no-files-found: error

  macos:
    runs-on: macos-15
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - name: Set up GNU's tools
        run: brew install coreutils gnu-tar
      - run: scripts/release --out target/files
      - name: Run a job with the archive
        run: |
          mkdir target/shipped
          cd target/shipped
          tar --strip-components 1 -xzf ../files/punctual-*-macos.tar.gz
          ../../scripts/checks/platform-jobs job ./punctual
      - uses: actions/upload-artifact@043fb46d1a93c77aae656e7c1c64a875d1fc6a0a # v7.0.1
        with:
          name: build-macos
          path: target/files
          if-no-files-found: error

  draft:
    needs: [test, build, macos]
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
        with:
          pattern: build-*
          path: target/built
      - run: scripts/packaging/merge-release target/files target/built/*
      - uses: actions/upload-artifact@043fb46d1a93c77aae656e7c1c64a875d1fc6a0a # v7.0.1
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
          - { target: go, secret: GO_TOKEN }
          - { target: oci, secret: OCI_TOKEN }
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    permissions:
      contents: read
      # For trusted publishing. The repository variable TRUSTED_PUBLISHING lists the targets that use it instead of a secret.
      id-token: write
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
        with:
          name: release
          path: target/files
      - name: Set up uv
        if: matrix.target == 'pypi'
        run: pipx install "$(grep '^uv==' scripts/packaging/tests/requirements.txt)"
      - name: Set up npm
        if: matrix.target == 'npm'
        uses: actions/setup-node@820762786026740c76f36085b0efc47a31fe5020 # v7.0.0
        with:
          node-version: 26
      - name: Set up a short-lived token for the crates
        id: crates
        if: matrix.target == 'crates' && contains(vars.TRUSTED_PUBLISHING, 'crates')
        uses: rust-lang/crates-io-auth-action@c6f97d42243bad5fab37ca0427f495c86d5b1a18 # v1.0.5
      - run: scripts/packaging/publish ${{ matrix.target }} target/files
        env:
          PUBLISH_TOKEN: ${{ steps.crates.outputs.token || secrets[matrix.secret] }}
          TRUSTED_PUBLISHING: ${{ vars.TRUSTED_PUBLISHING }}
