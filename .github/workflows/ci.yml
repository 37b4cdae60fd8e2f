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
# The first three jobs together do all that `make ci` does.
jobs:
  lint:
    uses: ./.github/workflows/job.yml
    with:
      name: lint
      run: make fmt vet lint api cross alerts
  readme:
    uses: ./.github/workflows/job.yml
    with:
      name: readme
      run: make test && .ci/try
  tests:
    uses: ./.github/workflows/job.yml
    with:
      name: tests
      run: make test-all ROUNDS=few
  gate:
    if: github.event_name == 'push'
    uses: ./.github/workflows/job.yml
    with:
      name: gate
      run: make gate
      minutes: 150
