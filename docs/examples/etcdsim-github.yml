# Copy to .github/workflows/etcdsim.yml of a repository that holds detcd.
#
# On a pull request: every seed that once found something, and seeds that belong to the commit, for a few minutes.
# At night: many machines share the seeds, each for an hour; then their summaries become one.
name: etcdsim

on:
  pull_request:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
    inputs:
      time:
        description: How long each machine runs
        default: 1h

env:
  CARGO_TERM_COLOR: never

jobs:
  pull-request:
    if: github.event_name == 'pull_request'
    runs-on: ubuntu-latest
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v4
      - uses: actions/cache@v4
        with:
          path: |
            ~/.cargo/registry
            target
          key: etcdsim-${{ runner.os }}-${{ hashFiles('Cargo.lock') }}
      - name: Build
        run: cargo --locked etcdsim --version
      - name: Seeds that once found something
        run: target/release/etcdsim corpus run
      - name: Seeds of this commit
        run: >-
          target/release/etcdsim run --seed "$GITHUB_SHA" --time 5m --verify 5 --keep-going
          --progress plain --out found
      - name: What happened, and what never did
        if: always()
        # `bash` named like this does not lose the exit code in the pipe.
        shell: bash
        run: target/release/etcdsim coverage found | tee -a "$GITHUB_STEP_SUMMARY"
      - uses: actions/upload-artifact@v4
        if: always()
        with:
          name: found
          path: found
          if-no-files-found: ignore

  night:
    if: github.event_name != 'pull_request'
    runs-on: ubuntu-latest
    timeout-minutes: 120
    strategy:
      # A failure on one machine must not end the others.
      fail-fast: false
      matrix:
        shard: [1, 2, 3, 4, 5, 6, 7, 8]
    steps:
      - uses: actions/checkout@v4
      - name: Build
        run: cargo --locked etcdsim --version
      # The commit and the day choose the seeds, and the shard its part of them.
      - name: Run
        run: >-
          target/release/etcdsim run --seed "$GITHUB_SHA$(date -u +%Y%m%d)"
          --shard "${{ matrix.shard }}/8" --time "${{ inputs.time || '1h' }}"
          --verify 5 --keep-going --progress plain --out "found/${{ matrix.shard }}"
      - uses: actions/upload-artifact@v4
        if: always()
        with:
          name: shard-${{ matrix.shard }}
          path: found

  merge:
    if: always() && github.event_name != 'pull_request'
    needs: night
    runs-on: ubuntu-latest
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v4
      - name: Build
        run: cargo --locked etcdsim --version
      - uses: actions/download-artifact@v4
        with:
          pattern: shard-*
          path: found
          merge-multiple: true
      - name: JUnit
        if: always()
        run: target/release/etcdsim merge found --summary junit > junit.xml
      - name: What happened, and what never did
        if: always()
        # `bash` named like this does not lose the exit code in the pipe.
        shell: bash
        run: target/release/etcdsim coverage found | tee -a "$GITHUB_STEP_SUMMARY"
      - name: All seeds as one run
        if: always()
        run: target/release/etcdsim merge found
      - uses: actions/upload-artifact@v4
        if: always()
        with:
          name: night
          path: |
            junit.xml
            found
