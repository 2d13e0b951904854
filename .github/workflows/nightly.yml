# Every night: the whole proof, and a release's check in shards. See tests/README.md.
name: nightly
on:
  schedule:
  - cron: '17 2 * * *'
  workflow_dispatch:

permissions:
  contents: read

env:
  CARGO_INCREMENTAL: 0
  # The checkout belongs to the runner's user, and the container runs as root.
  GIT_CONFIG_PARAMETERS: "'safe.directory=*'"

jobs:
  test-full:
    runs-on: ubuntu-24.04
    # Longer than the builds and nextest's own limit, which still names the tests that failed.
    timeout-minutes: 210
    # The lab needs Debian and root. Its disks are overlays, which can't lie on the container's own overlay.
    container: &debian
      image: buildpack-deps:bookworm
      options: --privileged --init
      volumes: ['/mnt/kopsrun-lab:/var/cache/kopsrun-lab']
    steps:
    - &checkout
      uses: actions/checkout@fbc6f3992d24b796d5a048ff273f7fcc4a7b6c09  # v5
      with: {persist-credentials: false}
    - run: make test-full

  test-long:
    runs-on: ubuntu-24.04
    # A new machine first builds kopsrun, and the versions of etcd and Kubernetes that its shard needs.
    timeout-minutes: 180
    strategy:
      fail-fast: false
      matrix:
        shard: [1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12]
    container: *debian
    steps:
    - *checkout
    - run: make test-long SHARD=${{ matrix.shard }}/${{ strategy.job-total }}
