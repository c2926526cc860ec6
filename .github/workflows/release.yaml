# Publishes a release when a version tag is pushed and every step of `make gate` passes. Started by
# hand, it only runs the gate and builds.
name: release

on:
  push:
    tags: ["v*"]
  workflow_dispatch:

permissions:
  contents: read

env:
  MAINTAINER: ${{ vars.MAINTAINER }} # a variable of the repository: "Name <address>"

defaults:
  run:
    shell: bash -el {0} # a login shell has micromamba's programs in PATH

jobs:
  list:
    runs-on: ubuntu-latest
    outputs:
      steps: ${{ steps.list.outputs.steps }}
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-go@v5
        with:
          go-version-file: .go-version
          check-latest: true
      # A wrong tag or a missing variable must not wait for the gate, which takes hours.
      - if: github.event_name == 'push'
        run: tools/release/publish -check
      - id: list
        run: |
          set -o pipefail
          steps=$(make -s gate GATE=-n | cut -d ' ' -f 1 | jq -Rnc '[inputs]')
          echo "steps=$steps" >>"$GITHUB_OUTPUT"

  # Each step is a job, so that a failed step can be repeated alone.
  gate:
    needs: list
    strategy:
      fail-fast: false
      matrix:
        step: ${{ fromJSON(needs.list.outputs.steps) }}
    runs-on: ubuntu-latest
    # check.yaml explains these settings.
    container:
      image: buildpack-deps:bookworm
      options: --privileged --cgroupns=host --init --shm-size 8g
      volumes: [/tmp, /var/lib/containers]
    defaults:
      run:
        shell: bash
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # the compatibility tests build the last release
          persist-credentials: false
      - run: chown -R root:root . # git refuses a repository of another user
      - uses: actions/setup-go@v5
        with:
          go-version-file: .go-version
          check-latest: true
      - uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - run: .ci/install
      - run: make gate GATE=${{ matrix.step }}
      - if: failure() && matrix.step == 'bench-result-soak'
        uses: actions/upload-artifact@v4
        with:
          name: soak
          path: |
            bin/soak-*/*/samples.json
            bin/soak-*/*/*.log

  release:
    needs: gate
    permissions:
      contents: write
      packages: write
    runs-on: ubuntu-latest
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-go@v5
        with:
          go-version-file: .go-version
          check-latest: true
      - uses: mamba-org/setup-micromamba@v2
        with:
          environment-name: release
          create-args: -c conda-forge goreleaser=2.11.2 syft=1.44.0 kubernetes-helm=4.2.0 crane=0.21.6
      - run: make release
      - if: github.event_name == 'push'
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          crane auth login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
          helm registry login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
          make publish
