# Every change: the tests of `make test`, then the linters. See CONTRIBUTING.md.
name: ci
on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

env:
  CARGO_INCREMENTAL: 0
  # The checkout belongs to the runner's user, and the container runs as root.
  GIT_CONFIG_PARAMETERS: "'safe.directory=*'"

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    # The lab needs Debian and root. Its disks are overlays, which can't lie on the container's own overlay.
    container:
      image: buildpack-deps:bookworm
      options: --privileged --init
      volumes: ['/mnt/kopsrun-lab:/var/cache/kopsrun-lab']
    steps:
    - uses: actions/checkout@fbc6f3992d24b796d5a048ff273f7fcc4a7b6c09  # v5
      with: {persist-credentials: false}
    - run: make test
    - run: make lint
