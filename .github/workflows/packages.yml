name: Packages

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  build:
    name: ${{ matrix.machine }}
    strategy:
      matrix:
        include:
          - { machine: x86-64, runner: ubuntu-24.04 }
          - { machine: arm64, runner: ubuntu-24.04-arm }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 60
    container: swift:6.3.1-bookworm
    steps:
      - name: Install what the actions need
        run: apt-get update && apt-get install -y --no-install-recommends ca-certificates git make
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - name: Trust the checkout, which belongs to another user
        run: git config --system --add safe.directory "$GITHUB_WORKSPACE"
      - run: make packages
      - name: Install the Debian package, and compare its version with the tag
        run: |
          apt-get install -y ./.build-packages/meshnode_*.deb
          version=$(meshnode --version)
          if [ "$version" != "meshnode ${GITHUB_REF_NAME#v}" ]; then
            echo "::error::the tag is $GITHUB_REF_NAME, but the program is $version"
            exit 1
          fi
      - name: Install the wheel, and run its program
        run: |
          python3 -m venv /tmp/wheel
          /tmp/wheel/bin/pip install --no-index .build-packages/meshnode-*.whl
          /tmp/wheel/bin/meshnode --version
      - uses: actions/upload-artifact@v4
        with:
          name: packages-${{ matrix.machine }}
          path: .build-packages/meshnode[-_]*
          include-hidden-files: true
          if-no-files-found: error

  release:
    needs: build
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v4
        with:
          merge-multiple: true
      - run: sha256sum meshnode* >SHA256SUMS
      - name: Attach the packages to a draft release
        run: gh release create "$GITHUB_REF_NAME" --repo "$GITHUB_REPOSITORY" --draft --verify-tag --generate-notes meshnode* SHA256SUMS
        env:
          GH_TOKEN: ${{ github.token }}
