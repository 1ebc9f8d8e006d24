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
  list:
    runs-on: ubuntu-24.04
    outputs:
      names: ${{ steps.list.outputs.names }}
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - name: List the jobs of CI
        id: list
        run: |
          names=$(.ci/run --list)
          echo "names=[$(echo "$names" | sed 's/.*/"&"/' | paste -sd ,)]" >>"$GITHUB_OUTPUT"

  test:
    name: ${{ matrix.name }}
    needs: list
    strategy:
      fail-fast: false
      matrix:
        name: ${{ fromJSON(needs.list.outputs.names) }}
    runs-on: ubuntu-24.04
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
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - uses: actions/cache@v4
        if: matrix.name == 'release'
        with:
          path: .build-releases
          key: releases-x86-64-${{ hashFiles('Tests/Compatibility/*/api.txt') }}
      - run: .ci/run --job "$NAME"
        env:
          NAME: ${{ matrix.name }}
      - uses: actions/upload-artifact@v4
        if: failure()
        with:
          name: logs-${{ matrix.name }}
          path: .build-logs
          include-hidden-files: true

  # Only the first level: the budgets are counts of x86-64 instructions, and few of the real programs are packaged for arm64.
  arm64:
    runs-on: ubuntu-24.04-arm
    timeout-minutes: 120
    container:
      image: swift:6.3.1-bookworm
      options: --privileged --init
    env:
      CI: "true"
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - run: scripts/test
      - uses: actions/upload-artifact@v4
        if: failure()
        with:
          name: logs-arm64
          path: .build-logs
          include-hidden-files: true
