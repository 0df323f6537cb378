# A part of release.yml: builds and tests the packages for Linux on one architecture.
name: Release for Linux

on:
  workflow_call:
    inputs:
      runner: { type: string, required: true }
      artifact: { type: string, required: true }

permissions:
  contents: read

jobs:
  packages:
    runs-on: ${{ inputs.runner }}
    container:
      # The images get their C library from this one.
      image: rust:1.100.1-bookworm
      # The tests kill parents, and something has to reap their children.
      options: --init
    timeout-minutes: 350
    env:
      # The runners of a private repository have 8 GB of memory, and `pgo` needs 12 GiB.
      CHRONIK_PROFILE: ${{ github.event.repository.private && 'release' || 'pgo' }}
    steps:
      - uses: actions/checkout@fbc6f3992d24b796d5a048ff273f7fcc4a7b6c09 # v5.1.0
        with:
          persist-credentials: false
      - uses: actions/setup-go@924ae3a1cded613372ab5595356fb5720e22ba16 # v6.5.0
        with:
          go-version: "1.27"
          cache: false
      - uses: actions/setup-node@249970729cb0ef3589644e2896645e5dc5ba9c38 # v6.5.0
        with:
          node-version: "26"
          package-manager-cache: false
      - run: git config --global --add safe.directory "$PWD"
      - run: apt-get update && apt-get install --yes --no-install-recommends procps python3-venv
      # The builds of actions/setup-python need a newer C library than this image has.
      - run: |
          python3 -m venv /opt/rattler
          /opt/rattler/bin/pip install --constraint scripts/tools/requirements.txt py-rattler
          /opt/rattler/bin/python scripts/tools/conda_forge.py scripts/tools/python.txt /opt/conda
          /opt/conda/bin/python -m venv /opt/python
          echo /opt/python/bin >>"$GITHUB_PATH"
      - run: rustup toolchain install
      - run: python3 scripts/release/measure.py make packages
        env:
          CHRONIK_SAVE_DISK: "1"
      - run: scripts/install-test-tools.sh python
      - run: ~/.cache/chronik-tests/python/bin/python tests/platforms/main_job.py "target/$CHRONIK_PROFILE/chronik"
      - run: packages/test.sh target/packages
      - uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
        with:
          name: ${{ inputs.artifact }}
          path: target/packages/chronik*
          if-no-files-found: error
          overwrite: true
