# Save this as .github/workflows/deploy.yml. docs/how-to/previews.md has the variables and secrets.
name: Deploy

on:
  push:
    branches: [main]
  pull_request:
    types: [opened, synchronize, reopened, closed]

permissions:
  contents: read

# A pull request's runs take turns. Its number names the group, as the ref of a merged one is main.
concurrency: deploy-${{ github.event.number || 'production' }}

env:
  SHOAL_SOURCE: ${{ vars.SHOAL_SOURCE }}
  SHOAL_HOST: ${{ vars.SHOAL_HOST }}
  SHOAL_CA: ${{ vars.SHOAL_CA }}
  DOCKER_TLS_VERIFY: "1"
  PREVIEW: pr-${{ github.event.number }}

jobs:
  production:
    if: github.event_name == 'push'
    runs-on: ubuntu-24.04
    environment: production
    steps:
      - uses: actions/checkout@v6
        with: {persist-credentials: false}
      - name: Install Shoal
        run: |
          pipx install "$SHOAL_SOURCE"
          printf '%s\n' "$SHOAL_CA" > "$RUNNER_TEMP/ca.pem"
          echo "DOCKER_CERT_PATH=$RUNNER_TEMP" >> "$GITHUB_ENV"
      - run: shoal deploy -e production --yes
        env:
          SHOAL_TOKEN: ${{ secrets.SHOAL_TOKEN }}

  preview:
    # Pull requests from forks and from Dependabot get no secrets, and so no preview.
    if: >-
      github.event_name == 'pull_request' && github.event.action != 'closed'
      && github.event.pull_request.head.repo.full_name == github.repository && github.actor != 'dependabot[bot]'
    runs-on: ubuntu-24.04
    environment:
      name: pr-${{ github.event.number }}
      url: ${{ steps.deploy.outputs.url }}
    steps:
      - uses: actions/checkout@v6
        with: {persist-credentials: false}
      - name: Install Shoal
        run: |
          pipx install "$SHOAL_SOURCE"
          printf '%s\n' "$SHOAL_CA" > "$RUNNER_TEMP/ca.pem"
          echo "DOCKER_CERT_PATH=$RUNNER_TEMP" >> "$GITHUB_ENV"
      - id: deploy
        run: |
          shoal deploy -e "$PREVIEW" --yes --prune --json > "$RUNNER_TEMP/result.json"
          python3 -c 'import json, sys; print("url=" + next((a["URL"] for a in json.load(sys.stdin)["Addresses"]), ""))' \
            < "$RUNNER_TEMP/result.json" >> "$GITHUB_OUTPUT"
        env:
          SHOAL_TOKEN: ${{ secrets.SHOAL_PREVIEW_TOKEN }}

  remove-preview:
    if: >-
      github.event.action == 'closed'
      && github.event.pull_request.head.repo.full_name == github.repository && github.actor != 'dependabot[bot]'
    runs-on: ubuntu-24.04
    # There is no checkout, as the branch may be gone.
    steps:
      - name: Install Shoal
        run: |
          pipx install "$SHOAL_SOURCE"
          printf '%s\n' "$SHOAL_CA" > "$RUNNER_TEMP/ca.pem"
          echo "DOCKER_CERT_PATH=$RUNNER_TEMP" >> "$GITHUB_ENV"
      - run: shoal stack rm --volumes --variables --if-exists --yes "${SHOAL_PROJECT:?}-$PREVIEW"
        env:
          SHOAL_PROJECT: ${{ vars.SHOAL_PROJECT }}
          SHOAL_TOKEN: ${{ secrets.SHOAL_PREVIEW_TOKEN }}
