# Every change gets .ci/run, and the default branch gets the nightly shards of .ci/full. A tag gets .ci/run and all
# shards, and is then published to this repository's releases and container registry.
name: CI

on:
  pull_request:
  push:
    branches: [main]
    tags: ["v*"]
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: ${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  run:
    if: github.event_name != 'schedule'
    runs-on: ubuntu-24.04
    timeout-minutes: 120 # the build cache starts empty
    steps:
      - uses: actions/checkout@08c6903cd8c0fde910a37f88322edcfb5dd907a8 # v5.0.0
        with:
          fetch-depth: 0 # the tests build the latest release
          persist-credentials: false
      - run: .github/in-debian .ci/run

  shards:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch' || github.ref_type == 'tag'
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    outputs:
      names: ${{ steps.list.outputs.names }}
    steps:
      - uses: actions/checkout@08c6903cd8c0fde910a37f88322edcfb5dd907a8 # v5.0.0
        with:
          persist-credentials: false
      - id: list
        shell: bash
        env:
          LIST: ${{ github.event_name == 'schedule' && '--list-nightly' || '--list' }}
        run: |
          names=$(.ci/full "$LIST" | jq --raw-input --null-input --compact-output '[inputs]')
          echo "names=$names" >>"$GITHUB_OUTPUT"

  full:
    needs: shards
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    strategy:
      fail-fast: false
      matrix:
        shard: ${{ fromJSON(needs.shards.outputs.names) }}
    steps:
      - uses: actions/checkout@08c6903cd8c0fde910a37f88322edcfb5dd907a8 # v5.0.0
        with:
          fetch-depth: 0
          persist-credentials: false
      - run: .github/in-debian .ci/full "$NAME"
        env:
          NAME: ${{ matrix.shard }}

  publish:
    if: github.event_name == 'push' && github.ref_type == 'tag'
    needs: [run, full]
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    permissions:
      contents: write
      packages: write
    env:
      VERSION: ${{ github.ref_name }} # make reads it
    steps:
      - uses: actions/checkout@08c6903cd8c0fde910a37f88322edcfb5dd907a8 # v5.0.0
        with:
          fetch-depth: 0
          persist-credentials: false
      - uses: actions/setup-go@44694675825211faa026b3c33043df3e48a5fa00 # v6.0.0
        with:
          go-version: "1.27"
          check-latest: true
          cache: false # a release uses nothing that another job has written
      - run: make release
      - name: Publish the image
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
          make push IMAGE="ghcr.io/${GITHUB_REPOSITORY,,}:$VERSION"
      - name: Publish the chart # with the runner's Helm; make release has given the chart the tag's version
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          helm registry login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
          helm push "bin/release/$VERSION/kai-${VERSION#v}.tgz" "oci://ghcr.io/${GITHUB_REPOSITORY,,}/charts"
      - name: Publish the files
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          prerelease=false
          [[ $VERSION != *-* ]] || prerelease=true
          gh release create "$VERSION" "bin/release/$VERSION"/* --verify-tag --prerelease="$prerelease" \
            --notes "Image: \`ghcr.io/${GITHUB_REPOSITORY,,}:$VERSION\`. Built with $(go env GOVERSION)."
