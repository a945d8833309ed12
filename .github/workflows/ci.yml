name: ci

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: '17 2 * * *'
  workflow_dispatch:

permissions:
  contents: read

env:
  GO: 1.26.x
  # Every night, and on request, make long runs too.
  NIGHTLY: ${{ github.event_name == 'schedule' || github.event_name == 'workflow_dispatch' }}

jobs:
  # The linters, and the tests on servers that they start, kill and
  # freeze themselves. Debian's packages have all three flavours.
  check:
    runs-on: ubuntu-latest
    container: golang:1.26
    timeout-minutes: 300
    steps:
      - uses: actions/checkout@v5
        with: { fetch-depth: 0 } # today's code is compared with the last release
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: apt-get update && apt-get install -y bzip2
      - uses: mamba-org/setup-micromamba@v2 # for kube-apiserver, MinIO and Garage
      - run: .ci/run
        timeout-minutes: 75
      - run: make --keep-going long
        if: env.NIGHTLY == 'true'
        env: { DISTMUTEX_REQUIRE_SERVERS: 1 }

  # A developer's first minute: no server is there beforehand, or none at all.
  fresh:
    strategy:
      fail-fast: false
      matrix:
        include:
          - { os: ubuntu-latest, run: make test }
          - { os: ubuntu-latest, run: make test, go: 1.27.x }
          - { os: macos-latest, run: go test ./... }
          - { os: windows-latest, run: go test ./... }
    runs-on: ${{ matrix.os }}
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v5
        with: { fetch-depth: 0 } # today's code is compared with the last release
      - uses: actions/setup-go@v6
        with:
          go-version: ${{ matrix.go || env.GO }}
      - run: ${{ matrix.run }}
