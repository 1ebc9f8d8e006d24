name: Long tests

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  long:
    runs-on: ubuntu-24.04
    timeout-minutes: 300
    container:
      image: swift:6.3.1-bookworm
      # Tests make network and mount namespaces, and need orphaned processes to be reaped.
      options: --privileged --init
    env:
      CI: "true"
    steps:
      - name: Install what the actions need
        run: apt-get update && apt-get install -y --no-install-recommends bzip2 ca-certificates curl git
      - uses: actions/checkout@v4
        with:
          # The storms build the last release from the history.
          fetch-depth: 0
          persist-credentials: false
      - name: Fetch the source of OpenPBS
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
      - run: scripts/test --long
        env:
          OPENPBS: .build-openpbs-source
      - uses: actions/upload-artifact@v4
        if: failure()
        with:
          name: logs
          # With the inputs at which a fuzzer failed.
          path: |
            .build-logs
            .build-fuzz/*-*
          include-hidden-files: true
