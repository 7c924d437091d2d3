name: All tests

on:
  schedule:
    - cron: '17 2 * * *'
  workflow_dispatch:

permissions:
  contents: read

jobs:
  shard:
    runs-on: ubuntu-latest
    timeout-minutes: 180
    strategy:
      fail-fast: false
      matrix:
        shard: [1, 2, 3, 4, 5, 6]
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
      - shell: bash
        env:
          SHARD: ${{ matrix.shard }}/${{ strategy.job-total }}
        run: |
          .ci/install --all "$RUNNER_TEMP/tools"
          # shellcheck source=/dev/null
          . "$RUNNER_TEMP/tools/env"
          npm ci
          npm run test:all -- --shard "$SHARD" --minutes 120
      - if: ${{ !cancelled() }}
        uses: actions/upload-artifact@v6
        with:
          name: results-${{ matrix.shard }}
          path: test/suite/results
          overwrite: true

  # Each night has its own seeds. The log names them, and shrinks each difference to a few lines.
  model:
    runs-on: ubuntu-latest
    timeout-minutes: 180
    strategy:
      fail-fast: false
      matrix:
        options:
          - --seeds 600 --shrink
          - --seeds 10 --real --wait 120
          - --seeds 20 --with retainedSet
          - --seeds 20 --with backlog unrelated
          - --seeds 60 --against 5243c3a9
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
          fetch-depth: 0
      - uses: actions/setup-node@v5
        with:
          node-version: 26
      - run: npm ci && npm run model -- --from "$((GITHUB_RUN_NUMBER * 1000))" ${{ matrix.options }}

  # Fails unless every file has passed in some shard.
  report:
    needs: shard
    if: ${{ !cancelled() }}
    runs-on: ubuntu-latest
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: actions/setup-node@v5
        with:
          node-version: 26
      - uses: actions/download-artifact@v7
        with:
          pattern: results-*
          merge-multiple: true
          path: test/suite/results
      - run: npm ci && npm run test:all -- --status
