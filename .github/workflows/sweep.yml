name: Sweep

on:
  schedule:
    - cron: "17 2 * * 6" # every Saturday
  workflow_dispatch:
  workflow_call:
    inputs:
      parts:
        description: The names of the parts to run
        type: string
        required: true

permissions:
  contents: read

jobs:
  list:
    runs-on: ubuntu-24.04
    outputs:
      parts: ${{ steps.list.outputs.parts }}
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - id: list
        env:
          PARTS: ${{ inputs.parts }} # empty: all
        shell: bash
        run: |
          parts=$(python3 -m tests.sweep --list "$PARTS" | jq -Rnc '[inputs]')
          echo "parts=$parts" >>"$GITHUB_OUTPUT"

  part:
    needs: list
    strategy:
      fail-fast: false
      matrix:
        part: ${{ fromJSON(needs.list.outputs.parts) }}
    runs-on: ubuntu-24.04
    timeout-minutes: 90 # a part on machines first builds their kernel and disks
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # upgrade tests take earlier releases from the history
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v2
      - name: Stop the runner's Docker daemon, as the tests need only its client
        run: sudo systemctl stop docker.socket docker.service
      - name: Set up
        run: |
          sudo apt-get update
          sudo apt-get install -y --no-install-recommends debootstrap debian-archive-keyring qemu-system-arm python3-venv
          sudo env "PATH=$PATH" sh -ec 'make setup; ./setup/tests'
      - name: Run the part
        env:
          PART: ${{ matrix.part }}
        run: |
          sudo env "PATH=$PATH" .venv/bin/python -m tests.sweep "$PART" ||
            { [ $? = 3 ] && echo "::warning::$PART was not run: see the table"; }
      - if: always()
        uses: actions/upload-artifact@v4
        with:
          name: sweep-${{ matrix.part }}
          overwrite: true
          path: |
            build/sweep/${{ matrix.part }}.*
            build/machines

  table:
    needs: part
    if: ${{ !cancelled() }}
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v4
        with:
          pattern: sweep-*
          merge-multiple: true
          path: build
      - name: Show which parts passed, failed and did not run
        shell: bash
        run: |
          { python3 -m tests.sweep --status || [ $? = 3 ]; } | sed 's/^/    /' | tee -a "$GITHUB_STEP_SUMMARY"
