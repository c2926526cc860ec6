# Runs each night what takes too long for .ci/run: the checks at full depth, all mutants,
# the build of all release targets, and the soak test.
name: deep

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

defaults:
  run:
    shell: bash -el {0} # a login shell has micromamba's programs in PATH

jobs:
  deep:
    strategy:
      fail-fast: false
      matrix:
        target: [check-deep, mutants, release]
    runs-on: ubuntu-latest
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # the compatibility tests build earlier releases
      - uses: actions/setup-go@v5
        with:
          go-version: stable
      - if: matrix.target == 'release'
        uses: mamba-org/setup-micromamba@v2
        with:
          environment-name: release
          create-args: -c conda-forge goreleaser=2.11.2 syft=1.44.0 kubernetes-helm=4.2.0
      - if: matrix.target == 'check-deep'
        uses: mamba-org/setup-micromamba@v2
        with:
          environment-name: clients
          create-args: -c conda-forge kubernetes-server=1.34.3
      - if: matrix.target == 'check-deep' # the other clients of `make comparison`
        run: |
          sudo apt-get update -qq && sudo apt-get install -y -qq python3-etcd3
          npm ci --prefix test/etcd/comparison/testdata/node --ignore-scripts --no-audit --no-fund
      - run: make ${{ matrix.target }}

  soak:
    runs-on: ubuntu-latest
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-go@v5
        with:
          go-version: stable
      - uses: mamba-org/setup-micromamba@v2
        with:
          environment-name: soak
          create-args: -c conda-forge kubernetes-server=1.34.3
      - run: make bench-result-soak BENCH='-seed ${{ github.run_number }}'
        timeout-minutes: 90
      - if: always()
        run: go -C bench run ./figures "$PWD"/bin/soak-*/*/samples.json >bin/soak.svg
      - if: always()
        uses: actions/upload-artifact@v4
        with:
          name: soak
          path: |
            bin/soak.svg
            bin/soak-*/*/samples.json
            bin/soak-*/*/*.log
