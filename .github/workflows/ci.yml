# Runs the gate and the quick tests on macOS for each change, every check at night, and most of them for a release.
# At night, it also scans the dependencies for known vulnerabilities.
# Keep logic out of this file: only GitHub can run it.
name: CI

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 3 * * *"
  workflow_call:
    inputs:
      full:
        description: Run the checks of a release instead of the gate
        type: boolean
        default: false

permissions:
  contents: read

concurrency:
  group: ci-${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  ci:
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    strategy:
      fail-fast: false
      matrix:
        # A release leaves out the campaigns with new seeds, and the virtual machine.
        run: >-
          ${{ fromJSON(
            github.event_name == 'schedule' && '["full", "release", "nightly.go", "nightly.race", "nightly.faults", "nightly.sdks", "nightly.simulation", "nightly.consensus", "nightly.systemd"]'
            || inputs.full && '["full", "release", "nightly.go", "nightly.race", "nightly.faults", "nightly.sdks"]'
            || '["gate"]') }}
    # .ci/run needs root on Debian, and its tests create namespaces and FUSE mounts.
    container:
      image: golang:1.27-bookworm
      options: --privileged --init --shm-size=4g
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          fetch-depth: 0 # the upgrade tests build the previous release
          persist-credentials: false
      - name: Trust the checkout, which belongs to the runner's user
        run: git config --system --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/setup-node@820762786026740c76f36085b0efc47a31fe5020 # v7.0.0
        with:
          node-version: 26
      - uses: mamba-org/setup-micromamba@d7c9bd84e824b79d2af72a2d4196c7f4300d3476 # v3.0.0
        with:
          init-shell: none
      - id: go
        run: echo "version=$(go env GOVERSION)" >>"$GITHUB_OUTPUT"
      # A release uses no cache, which another run could have written.
      - if: github.ref_type != 'tag'
        uses: actions/cache@668228422ae6a00e4ad889ee87cd7109ec5666a7 # v5.0.4
        with:
          path: |
            /go/pkg/mod
            ~/.cache/go-build
            ~/.cache/pip
            ~/.cache/staticcheck
            ~/.cache/uv
            ~/.npm
          key: ${{ matrix.run }}/${{ steps.go.outputs.version }}/${{ hashFiles('**/*.sum', '**/package-lock.json', '**/pyproject.toml', '.ci/**') }}
          restore-keys: ${{ matrix.run }}/${{ steps.go.outputs.version }}/
      - run: .ci/run ${{ matrix.run }}
      - name: Logs of all stages
        if: always()
        run: tail -n +1 .git/ci/*.log
      # Another kind of CPU may not repeat a seed.
      - name: Reports of the failed simulations
        if: failure() && contains(fromJSON('["nightly.simulation", "nightly.consensus"]'), matrix.run)
        uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
        with:
          name: failed-${{ matrix.run }}
          path: /tmp/holdfast-jepsen-*/seed-*

  # The README's test command, on a machine that has only Go.
  macos:
    runs-on: macos-15
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: actions/setup-go@b7ad1dad31e06c5925ef5d2fc7ad053ef454303e # v7.0.0
        with:
          go-version: "1.27"
          check-latest: true
          cache: false
      - run: go test ./...

  audit:
    if: github.event_name == 'schedule'
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: actions/setup-go@b7ad1dad31e06c5925ef5d2fc7ad053ef454303e # v7.0.0
        with:
          go-version: "1.27" # the version that builds a release
          check-latest: true
      - uses: mamba-org/setup-micromamba@d7c9bd84e824b79d2af72a2d4196c7f4300d3476 # v3.0.0
        with:
          environment-name: audit
          create-args: python=3.15 pip
      - run: make --keep-going audit
        shell: bash -el {0} # activates that environment
