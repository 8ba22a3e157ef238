# Advisories appear without a commit, so this also runs each night. It needs a network, so it is no part of .ci/run.
name: Vulnerabilities

on:
  pull_request:
  push:
    branches: [main]
  schedule:
    - cron: "47 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  govulncheck:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@08c6903cd8c0fde910a37f88322edcfb5dd907a8 # v5.0.0
        with:
          persist-credentials: false
      - uses: actions/setup-go@44694675825211faa026b3c33043df3e48a5fa00 # v6.0.0
        with:
          go-version: "1.27"
          check-latest: true # as for a release
      - run: make vulncheck
