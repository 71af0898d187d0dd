name: Explore

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  explore:
    runs-on: ubuntu-24.04
    # The builds come before the search.
    timeout-minutes: 300
    container:
      image: rust:1.100-bookworm
      # The tests create network namespaces and boot systemd in them. A private cgroup namespace offers no memory limit.
      options: --privileged --init --cgroupns=host
    steps:
      - uses: actions/checkout@v5
        with:
          # The soak run starts from the last release.
          fetch-depth: 0
      - uses: mamba-org/setup-micromamba@v3
        with:
          micromamba-version: 2.9.0-0
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - uses: actions/setup-node@v6
        with:
          node-version: 26
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: .ci/run explore 240
      - uses: actions/upload-artifact@v6
        if: always()
        with:
          name: failures
          path: |
            target/explore
            target/soak
          if-no-files-found: ignore
