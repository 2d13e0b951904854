name: kopsrun lint
description: Looks for mistakes and risks in playbooks, and shows them beside the code
inputs:
  playbooks:
    description: Playbooks, between spaces
    required: true
  version:
    description: A release of kopsrun
    default: latest
runs:
  using: composite
  steps:
  - shell: bash
    env:
      GH_TOKEN: ${{ github.token }}
      REPOSITORY: ${{ github.action_repository }}
      VERSION: ${{ inputs.version }}
    run: |
      tag=$VERSION
      [ "$tag" != latest ] || tag=
      gh release download $tag --repo "$REPOSITORY" --pattern "kopsrun-$(uname -m)-unknown-linux-musl.tar.gz" --dir "$RUNNER_TEMP" --clobber
      # Made by the release of this very repository, and by nobody else.
      gh attestation verify "$RUNNER_TEMP/kopsrun-$(uname -m)-unknown-linux-musl.tar.gz" --repo "$REPOSITORY"
      tar -C "$RUNNER_TEMP" -xzf "$RUNNER_TEMP/kopsrun-$(uname -m)-unknown-linux-musl.tar.gz"
  # Warnings don't hide the findings: they are shown first.
  - id: lint
    shell: bash
    env:
      PLAYBOOKS: ${{ inputs.playbooks }}
    run: |
      code=0
      # shellcheck disable=SC2086
      "$RUNNER_TEMP/kopsrun" lint $PLAYBOOKS --sarif "$RUNNER_TEMP/kopsrun.sarif" || code=$?
      echo "code=$code" >>"$GITHUB_OUTPUT"
  - uses: github/codeql-action/upload-sarif@0499de31b99561a6d14a36a5f662c2a54f91beee  # v4.31.2
    with:
      sarif_file: ${{ runner.temp }}/kopsrun.sarif
      category: kopsrun
  - shell: bash
    env:
      CODE: ${{ steps.lint.outputs.code }}
    run: exit "$CODE"
