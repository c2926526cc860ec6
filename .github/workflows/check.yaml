# Runs the checks that test/changed picks for the files of a pull request, and the first tier for each push to main.
# A pull request can read only its own caches and those of main, so the run on main also fills the cache for them.
name: check

on:
  pull_request:
  push:
    branches: [main]

permissions:
  contents: read

concurrency:
  group: check-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

defaults:
  run:
    shell: bash

jobs:
  check:
    runs-on: ubuntu-latest
    timeout-minutes: 180
    # .ci/install needs root on Debian. The tests of deployments create namespaces and containers,
    # whose files can't be on the container's own overlay file system. The kubelet needs cgroup
    # controllers, which a private cgroup namespace doesn't pass on.
    container:
      image: buildpack-deps:bookworm
      options: --privileged --cgroupns=host --init --shm-size 4g
      volumes: [/tmp, /var/lib/containers]
    env:
      GOCACHE: /cache/build
      GOMODCACHE: /cache/modules
      LINT_CACHE: /cache/lint
      GOFLAGS: -trimpath -gcflags=all=-dwarf=false -count=1 # as in .ci/run
      CGO_ENABLED: "0"
    steps:
      # For a pull request, this checks out a merge commit, whose first parent is the target branch.
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # the compatibility tests build the last release
          persist-credentials: false
      - run: chown -R root:root . # git refuses a repository of another user
      - uses: actions/setup-go@v5
        with:
          go-version-file: .go-version
          check-latest: true
          cache: false # it would be saved only when go.sum changes
      - id: cache
        uses: actions/cache/restore@v4
        with:
          path: /cache
          key: check-${{ github.sha }}
          restore-keys: check-
      - if: github.event_name == 'push'
        run: .ci/run
      - id: pick
        if: github.event_name == 'pull_request'
        run: |
          go run ./test/changed -base HEAD^ -n
          install=$(go run ./test/changed -base HEAD^ -needs-install)
          echo "install=$install" >>"$GITHUB_OUTPUT"
      - if: steps.pick.outputs.install == 'true'
        uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - if: steps.pick.outputs.install == 'true'
        run: |
          .ci/install
          {
            echo MUSTER_REQUIRE_ROOT_TESTS=1
            echo MUSTER_REQUIRE_CLIENTS=1
          } >>"$GITHUB_ENV"
      - if: github.event_name == 'pull_request'
        run: make check-changed CHANGED='-base HEAD^'
      - if: ${{ !cancelled() && steps.cache.outputs.cache-hit != 'true' }}
        uses: actions/cache/save@v4
        with:
          path: /cache
          key: check-${{ github.sha }}
