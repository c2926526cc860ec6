# Publishes a release when a version tag is pushed and the tests pass. Started by hand, it
# only tests and builds.
name: release

on:
  push:
    tags: ["v*"]
  workflow_dispatch:

permissions:
  contents: read

defaults:
  run:
    shell: bash -el {0} # a login shell has micromamba's programs in PATH

jobs:
  test:
    runs-on: ubuntu-latest
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # the compatibility tests build earlier releases
      - uses: actions/setup-go@v5
        with:
          go-version: stable
      - run: make check-deep # skips the tests that need root

  release:
    needs: test
    permissions:
      contents: write
      packages: write
    runs-on: ubuntu-latest
    env:
      MAINTAINER: ${{ vars.MAINTAINER }} # a variable of the repository: "Name <address>"
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-go@v5
        with:
          go-version: stable
      - uses: mamba-org/setup-micromamba@v2
        with:
          environment-name: release
          create-args: -c conda-forge goreleaser=2.11.2 syft=1.44.0 kubernetes-helm=4.2.0 crane
      - run: make release
      - if: github.event_name == 'push'
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          crane auth login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
          helm registry login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
          make publish
