# One job of the other workflows: a command on Debian 12, with a cache of its own, and with its logs saved.
name: job
on:
  workflow_call:
    inputs:
      name:
        type: string
        required: true
      run:
        type: string
        required: true
      minutes:
        type: number
        default: 90
permissions:
  contents: read
defaults:
  run:
    shell: bash
env:
  # The JSON files are the results of the gate, and the place at which the search resumes.
  CACHED: |
    /go/pkg/mod
    /go/cache
    bin/campaign/*/*.json
  GOCACHE: /go/cache
jobs:
  run:
    runs-on: ubuntu-24.04
    timeout-minutes: ${{ inputs.minutes }}
    # The tests install Debian's packages, mount file systems and make network namespaces.
    container:
      image: golang:1.27-bookworm
      options: --privileged --init --volume /dev:/dev
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # `make api` and the tests of upgrades build the released commit
          persist-credentials: false
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE" && apt-get update -qq
      - id: cache
        uses: actions/cache/restore@v4
        with:
          path: ${{ env.CACHED }}
          key: ${{ inputs.name }}-${{ github.run_id }}-${{ github.run_attempt }}
          restore-keys: ${{ inputs.name }}-
      - if: inputs.name == 'gate'
        uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - name: ${{ inputs.run }}
        env:
          COMMAND: ${{ inputs.run }}
        run: mkdir -p bin && bash -c "$COMMAND" 2>&1 | tee bin/job.log
      - name: Collect the saved failures, and drop what this run has not used from Go's cache
        if: always()
        run: |
          git add --all && git diff --cached --binary >bin/failures.patch
          find "$GOCACHE" -type f -mmin +400 -delete
      - if: always()
        uses: actions/cache/save@v4
        with:
          path: ${{ env.CACHED }}
          key: ${{ steps.cache.outputs.cache-primary-key }}
      - if: always()
        uses: actions/upload-artifact@v4
        with:
          name: ${{ inputs.name }}-${{ github.run_attempt }}
          path: |
            bin/job.log
            bin/failures.patch
            bin/campaign/*/*.log
            bin/campaign/*/*.txt
