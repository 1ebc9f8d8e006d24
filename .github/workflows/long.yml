name: Long tests

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  list:
    runs-on: ubuntu-24.04
    outputs:
      names: ${{ steps.list.outputs.names }}
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - name: List the long parts
        id: list
        run: |
          names=$(scripts/test --long --list)
          echo "names=[$(echo "$names" | sed 's/.*/"&"/' | paste -sd ,)]" >>"$GITHUB_OUTPUT"

  long:
    name: ${{ matrix.name }}
    needs: list
    strategy:
      fail-fast: false
      matrix:
        name: ${{ fromJSON(needs.list.outputs.names) }}
    runs-on: ubuntu-24.04
    # A part takes under an hour. The rest is for the builds.
    timeout-minutes: 150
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
          # The storms and the tests of compatibility build earlier releases from the history.
          fetch-depth: 0
          persist-credentials: false
      - name: Fetch the source of OpenPBS
        if: endsWith(matrix.name, 'pbs')
        uses: actions/checkout@v4
        with:
          repository: openpbs/openpbs
          ref: cd7ab5edaf03dcac2f1cb9e2f42d75eb117d468a
          path: .build-openpbs-source
          persist-credentials: false
      - name: Trust the checkout, which belongs to another user
        run: git config --system --add safe.directory "$GITHUB_WORKSPACE"
      - uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      # test.yml fills this cache.
      - uses: actions/cache/restore@v4
        with:
          path: .build-releases
          key: releases-x86-64-${{ hashFiles('Tests/Compatibility/*/api.txt') }}
      - run: scripts/test --long "$NAME"
        env:
          NAME: ${{ matrix.name }}
          OPENPBS: .build-openpbs-source
      - uses: actions/upload-artifact@v4
        if: failure()
        with:
          name: logs-${{ strategy.job-index }}
          # With the inputs at which a fuzzer failed.
          path: |
            .build-logs
            .build-fuzz/*-*
          include-hidden-files: true
