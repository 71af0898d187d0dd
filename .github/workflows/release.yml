name: Release

on:
  push:
    tags: ["v*"]
  # Builds and tests the files without a tag, and publishes nothing.
  workflow_dispatch:

permissions:
  contents: read

jobs:
  build:
    strategy:
      matrix:
        include:
          - { architecture: amd64, runner: ubuntu-24.04 }
          - { architecture: arm64, runner: ubuntu-24.04-arm }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 90
    env:
      ARCHITECTURE: ${{ matrix.architecture }}
    steps:
      - uses: actions/checkout@v5
      - name: Check that the tag names the version
        run: |
          version=$(python3 -c 'import tomllib; print(tomllib.load(open("Cargo.toml", "rb"))["package"]["version"])')
          echo "VERSION=$version" >>"$GITHUB_ENV"
          [ "$GITHUB_EVENT_NAME" = push ] || exit 0
          if [ "$GITHUB_REF_NAME" != "v$version" ]; then
            echo "The tag is $GITHUB_REF_NAME, but Cargo.toml has version $version. Tag this commit as v$version." >&2
            exit 1
          fi
          if grep -F "## $version (unreleased)" CHANGELOG.md; then
            echo "CHANGELOG.md calls $version unreleased. Remove that word, and move the tag." >&2
            exit 1
          fi
      - name: Check that no safety failure is open
        if: github.event_name == 'push'
        run: |
          if grep -rlx --exclude README.md '# class: safety' tests/open_failures; then
            echo "Fix these failures, or show that they are errors of the checker." >&2
            exit 1
          fi
      # On Debian 12, because the runner's newer C library would exclude that system and the image's base.
      - name: Build the Debian package
        run: >-
          docker run --rm --user "$(id -u):$(id -g)" --volume "$PWD:/src" --workdir /src
          --env CARGO_HOME=/src/target/cargo-home --env SOURCE_DATE_EPOCH="$(git log -1 --format=%ct)"
          rust:1.100-bookworm packaging/debian/build --output target/dist
      - name: Build the tarball
        run: |
          tarball=$(packaging/tarball target/dist/*.deb)
          mkdir -p target/release
          tar --extract --file "$tarball" --directory target/release --strip-components 2 --wildcards '*/bin/vedette'
          tar --extract --file "$tarball" --to-stdout --wildcards '*/doc/vedette/copyright' >target/release/vedette.copyright
      - name: Build the image
        run: |
          docker build --file Containerfile --build-arg BINARY_FROM=prebuilt --tag "vedette:$VERSION" .
          docker save --output "target/dist/vedette-image_${VERSION}_$ARCHITECTURE.tar" "vedette:$VERSION"
          gzip -9 --no-name target/dist/vedette-image_*.tar
      # CI runs only on x86-64, so this is the only run of the Arm program before its release.
      - name: Run a failover drill
        run: docker run --rm "vedette:$VERSION" drill kill --durability sync
      - uses: actions/upload-artifact@v6
        with:
          name: ${{ matrix.architecture }}
          path: target/dist/*
          if-no-files-found: error

  publish:
    needs: build
    if: github.event_name == 'push'
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v7
        with:
          merge-multiple: true
      # GitHub would make this change, and the checksums would then name files that do not exist.
      - name: Replace the ~ in the names of a pre-release
        run: |
          shopt -s nullglob
          for file in vedette*~*; do mv "$file" "${file//\~/.}"; done
      - name: Write the checksums
        run: sha256sum vedette* >SHA256SUMS
      - name: Draft the release
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: >-
          gh release create "$GITHUB_REF_NAME" --verify-tag --draft --title "Vedette ${GITHUB_REF_NAME#v}"
          --notes "CHANGELOG.md lists the changes, and what to do before an upgrade." vedette* SHA256SUMS
