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
jobs:
  ci:
    uses: ./.github/workflows/job.yml
    with:
      name: ci
      run: make ci
  gate:
    if: github.event_name == 'push'
    uses: ./.github/workflows/job.yml
    with:
      name: gate
      run: make gate
      minutes: 240
