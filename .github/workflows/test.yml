name: Test

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: test-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  test:
    name: ${{ matrix.machine }}
    strategy:
      fail-fast: false
      matrix:
        include:
          # The budgets are counts of x86-64 instructions, and few of the real programs are packaged for arm64.
          - { machine: x86-64, runner: ubuntu-24.04, command: .ci/run }
          - { machine: arm64, runner: ubuntu-24.04-arm, command: scripts/test }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 120
    container:
      image: swift:6.3.1-bookworm
      # Tests make network and mount namespaces, and need orphaned processes to be reaped.
      options: --privileged --init
    env:
      CI: "true"
    steps:
      - name: Install what the actions need
        run: apt-get update && apt-get install -y --no-install-recommends bzip2 ca-certificates curl git zstd
      - uses: actions/checkout@v4
        with:
          # `scripts/test --all` builds the released programs from the history.
          fetch-depth: 0
          persist-credentials: false
      - name: Trust the checkout, which belongs to another user
        run: git config --system --add safe.directory "$GITHUB_WORKSPACE"
      - uses: mamba-org/setup-micromamba@v2
        if: matrix.machine == 'x86-64'
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - uses: actions/cache@v4
        if: matrix.machine == 'x86-64'
        with:
          path: .build-releases
          key: releases-${{ matrix.machine }}-${{ hashFiles('Tests/Compatibility/*/api.txt') }}
      - run: ${{ matrix.command }}
      - uses: actions/upload-artifact@v4
        if: failure()
        with:
          name: logs-${{ matrix.machine }}
          path: .build-logs
          include-hidden-files: true
