# A tag makes a release: archives for Linux and macOS, debs, rpms, a Helm chart, a container image, a Homebrew formula, checksums, a bill of
# materials, and a signed record of their origin (https://docs.github.com/actions/security-for-github-actions/using-artifact-attestations).
# Started by hand, the workflow builds all of it and publishes nothing.
name: release
on:
  push:
    tags: ['v*']
  workflow_dispatch:

# Jobs that build or run foreign code may only read. One job publishes and signs, and runs nothing that was built.
permissions:
  contents: read

defaults:
  run: {shell: bash}

jobs:
  # Built once: every controller sends the same agent, so hosts keep one copy.
  agents:
    runs-on: ubuntu-24.04
    steps:
    - uses: actions/checkout@fbc6f3992d24b796d5a048ff273f7fcc4a7b6c09  # v5
    - name: Check that the tag is the version, which download addresses contain
      if: github.event_name == 'push'
      run: grep -qxF "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
    - run: sudo apt-get update && sudo apt-get install -y gcc-aarch64-linux-gnu protobuf-compiler libprotobuf-dev
    - run: make agents
    - uses: actions/upload-artifact@330a01c490aca151604b8cf639adc76d48f6c5d4  # v5
      with: {name: dist-agents, path: 'target/agent/*.packed', if-no-files-found: error}

  build:
    needs: agents
    strategy:
      matrix:
        include:
        - {target: x86_64-unknown-linux-musl, runner: ubuntu-24.04}
        - {target: aarch64-unknown-linux-musl, runner: ubuntu-24.04-arm}
        - {target: aarch64-apple-darwin, runner: macos-15}
        - {target: x86_64-apple-darwin, runner: macos-15-intel}
    runs-on: ${{ matrix.runner }}
    env:
      TARGET: ${{ matrix.target }}
      PROGRAM: target/${{ matrix.target }}/release/kopsrun
      KOPSRUN_AGENT_X86_64: ${{ github.workspace }}/target/agent/kopsrun-agent-x86_64.packed
      KOPSRUN_AGENT_AARCH64: ${{ github.workspace }}/target/agent/kopsrun-agent-aarch64.packed
    steps:
    - uses: actions/checkout@fbc6f3992d24b796d5a048ff273f7fcc4a7b6c09  # v5
    - uses: actions/download-artifact@634f93cb2916e3fdff6788551b99b062d0335ce0  # v5
      with: {name: dist-agents, path: target/agent}
    - if: runner.os == 'Linux'
      run: |
        sudo apt-get update && sudo apt-get install -y musl-tools protobuf-compiler libprotobuf-dev
        make static
    - if: runner.os == 'macOS'
      run: |
        brew install protobuf
        CARGO_PROFILE_RELEASE_LTO=fat cargo build --release --locked --target "$TARGET"
    - name: Run modules on the controller
      run: |
        "$PROGRAM" exec all -i localhost, -c local -m copy -a "content=works dest=$RUNNER_TEMP/smoke mode=0640"
        "$PROGRAM" exec all -i localhost, -c local -m command -a "grep -x works $RUNNER_TEMP/smoke"
    - uses: actions/upload-artifact@330a01c490aca151604b8cf639adc76d48f6c5d4  # v5
      with: {name: '${{ matrix.target }}', path: '${{ env.PROGRAM }}', if-no-files-found: error}

  package:
    needs: build
    runs-on: ubuntu-24.04
    steps:
    - uses: actions/checkout@fbc6f3992d24b796d5a048ff273f7fcc4a7b6c09  # v5
    - uses: actions/download-artifact@634f93cb2916e3fdff6788551b99b062d0335ce0  # v5
      with: {pattern: '{x86_64,aarch64}-*', path: programs}
    - run: |
        SOURCE_DATE_EPOCH=$(git log -1 --format=%ct)
        export SOURCE_DATE_EPOCH
        chmod +x programs/*/kopsrun
        packaging/dist dist programs/{x86_64,aarch64}-unknown-linux-musl/kopsrun
        for folder in programs/*-darwin; do packaging/tarball "$folder/kopsrun" "${folder##*/}" dist; done
        packaging/formula dist >dist/kopsrun.rb
        packaging/image dist
    - uses: actions/upload-artifact@330a01c490aca151604b8cf639adc76d48f6c5d4  # v5
      with: {name: dist-packages, path: dist, if-no-files-found: error}

  bill:
    runs-on: ubuntu-24.04
    steps:
    - uses: actions/checkout@fbc6f3992d24b796d5a048ff273f7fcc4a7b6c09  # v5
    - run: packaging/bill dist
    - uses: actions/upload-artifact@330a01c490aca151604b8cf639adc76d48f6c5d4  # v5
      with: {name: bill, path: dist/kopsrun.cdx.json, if-no-files-found: error}

  advisories:
    runs-on: ubuntu-24.04
    steps:
    - uses: actions/checkout@fbc6f3992d24b796d5a048ff273f7fcc4a7b6c09  # v5
    - run: cargo install --locked cargo-deny@0.19.0 && cargo deny fetch && .ci/deny --require-advisories

  publish:
    if: github.event_name == 'push'
    needs: [package, bill, advisories]
    runs-on: ubuntu-24.04
    permissions:
      contents: write
      packages: write
      id-token: write
      attestations: write
    steps:
    - uses: actions/download-artifact@634f93cb2916e3fdff6788551b99b062d0335ce0  # v5
      with: {path: artifacts}
    # Any job can upload any artifact, so only these files are signed, each from the artifact that should have it.
    - run: |
        mkdir dist
        for cpu in x86_64 aarch64; do
          cp "artifacts/dist-agents/kopsrun-agent-$cpu.packed" dist/
          cp artifacts/dist-packages/kopsrun-"$cpu"-{unknown-linux-musl,apple-darwin}.tar.gz dist/
        done
        cp artifacts/dist-packages/{kopsrun.rb,kopsrun-image.tar,kopsrun_*.deb,kopsrun-*.rpm,kopsrun-heal-*.tgz,Containerfile} artifacts/bill/kopsrun.cdx.json dist/
        cd dist && sha256sum -- * >SHA256SUMS
    - uses: actions/attest-build-provenance@977bb373ede98d70efdf65b84cb5f73e068dcc2a  # v3
      with: {subject-path: 'dist/*'}
    # A version like 1.0.0-rc.1 doesn't become the latest.
    - name: Publish the image and the release
      env: {GH_TOKEN: '${{ github.token }}', GH_REPO: '${{ github.repository }}'}
      run: |
        tags=("${GITHUB_REF_NAME#v}") prerelease=true
        [[ $GITHUB_REF_NAME == *-* ]] || { tags+=(latest); prerelease=false; }
        skopeo login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
        for tag in "${tags[@]}"; do skopeo copy --all oci-archive:dist/kopsrun-image.tar "docker://ghcr.io/${GH_REPO,,}:$tag"; done
        gh release create "$GITHUB_REF_NAME" dist/* --generate-notes --prerelease="$prerelease"
