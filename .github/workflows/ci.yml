name: CI

on:
  push:
    branches: [main]
  pull_request:
  workflow_call:
  workflow_dispatch:
    inputs:
      subject:
        description: Subject of npm run test:all, such as kafka. Leave it empty for all tests.
        type: string

permissions:
  contents: read

concurrency:
  group: ${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: true

jobs:
  test:
    name: ${{ github.event_name == 'workflow_dispatch' && 'npm run test:all' || '.ci/run' }}
    runs-on: ubuntu-latest
    timeout-minutes: ${{ github.event_name == 'workflow_dispatch' && 360 || 45 }}
    container:
      # .ci/install uses Debian's packages. Some tests mount small disks or cut networks, and all need their orphans reaped.
      image: node:26-bookworm
      options: --init --privileged
    steps:
      - uses: actions/checkout@v6
        with:
          # The rolling upgrades build earlier releases from the history.
          fetch-depth: 0
          persist-credentials: false
      - name: Let git read the checkout, which belongs to another user
        run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none

      - if: github.event_name != 'workflow_dispatch'
        run: .ci/run

      - if: github.event_name == 'workflow_dispatch'
        shell: bash
        env:
          SUBJECT: ${{ inputs.subject }}
        run: |
          .ci/install --all "$RUNNER_TEMP/tools"
          # shellcheck source=/dev/null
          . "$RUNNER_TEMP/tools/env"
          npm ci
          npm run test:all -- ${SUBJECT:+"$SUBJECT"}
