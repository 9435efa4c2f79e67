name: Soak

# Each night runs a seventh of the steps, so every step runs once a week.
on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
    inputs:
      shard:
        description: "The steps, as I/N; by default those of this weekday"

permissions:
  contents: read

jobs:
  soak:
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    steps:
      - uses: actions/checkout@v4
        with:
          # The semver step builds the last release.
          fetch-depth: 0
      - uses: actions/setup-go@v5
        with:
          go-version: "1.26"
          cache: false
      - uses: actions/setup-python@v5
        with:
          python-version: "3.11"
      - name: Install the tools
        run: |
          rustup default 1.95.0
          rustup component add clippy llvm-tools
          cargo install --locked cargo-semver-checks
          sudo apt-get update
          sudo apt-get install --yes debian-archive-keyring debootstrap jsonnet postgresql prometheus strace
          python3 -m pip install pyyaml ziglang
          "$CONDA/bin/conda" create --yes --prefix "$RUNNER_TEMP/tools" --override-channels --channel conda-forge \
            age kubernetes-client kubernetes-helm kubernetes-server minio-server seaweedfs
      - name: Build etcd
        run: |
          git clone --depth 1 --branch v3.7.1 "$GITHUB_SERVER_URL/etcd-io/etcd" "$RUNNER_TEMP/etcd"
          make --directory "$RUNNER_TEMP/etcd" build
      # The fills and the Debian package need root.
      - name: Run the steps
        env:
          SHARD: ${{ inputs.shard }}
        run: |
          sudo mkdir /sys/fs/cgroup/soak
          echo +memory | sudo tee /sys/fs/cgroup/soak/cgroup.subtree_control
          sudo --preserve-env env "PATH=$PATH:$RUNNER_TEMP/tools/bin" "ETCD_MIXIN=$RUNNER_TEMP/etcd/contrib/mixin" \
            cargo xtask soak --require-tools --shard "${SHARD:-$(date -u +%u)/7}" \
            --against "$RUNNER_TEMP/etcd/bin/etcd" --cgroup /sys/fs/cgroup/soak
