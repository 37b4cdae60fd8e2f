name: search
on:
  schedule:
    - cron: '17 1 * * *'
  workflow_dispatch:
permissions:
  contents: read
concurrency: search
jobs:
  search:
    uses: ./.github/workflows/job.yml
    with:
      name: search
      run: make search SEARCHTIME=4h FLEET=25
      minutes: 300
