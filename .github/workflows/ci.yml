name: CI

on:
  push:
    branches: [main]
    tags: ["v*"]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: true

jobs:
  shard:
    strategy:
      fail-fast: false
      matrix:
        number: [1, 2, 3, 4]
    # A whole virtual machine: the tests make namespaces, mounts and packet rules.
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # upgrade tests take earlier releases from the history
          persist-credentials: false
      - name: Install micromamba, which fetches some of the tests' tools
        uses: mamba-org/setup-micromamba@v2
      - name: Stop the runner's Docker daemon, as the tests need only its client
        run: sudo systemctl stop docker.socket docker.service
      - run: sudo env "PATH=$PATH" .ci/run ${{ matrix.number }}/${{ strategy.job-total }}

  # One result for branch protection. GitHub counts a skipped job as passed, so this job always runs.
  test:
    needs: shard
    if: always()
    runs-on: ubuntu-24.04
    steps:
      - run: test "${{ needs.shard.result }}" = success
