name: Nightly

on:
  schedule:
    - cron: "17 1 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  # These parts have the modules that tests/tiers.toml lists under `nightly`.
  sweep:
    uses: ./.github/workflows/sweep.yml
    with:
      parts: nightly manual major-upgrades
