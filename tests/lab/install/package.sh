#!/bin/bash
# The cases of package.py: package.sh debian|cargo-install LIFECYCLE-COMMAND...
# The package is installed only inside tests/lab/sandbox.
set -euo pipefail
root=$(realpath "$(dirname "$0")/../../..")
case=$1
shift
cd "$root"
scratch=$(mktemp -d /var/tmp/vedette-package-XXXXXX)
trap 'rm -rf "$scratch"' EXIT

if [ "$case" = cargo-install ]; then
    # One target directory, so that the dependencies are compiled once.
    target=$root/target/cargo-install
    install=(cargo install --locked --debug --config profile.dev.opt-level=0 --config profile.dev.incremental=false --target-dir "$target")
    git clone --quiet . "$scratch/repository"
    git -C "$scratch/repository" checkout --quiet --detach "$(git rev-parse HEAD)"
    "${install[@]}" --root "$scratch/from-git" --git "file://$scratch/repository" --rev "$(git rev-parse HEAD)" vedette
    cargo package --locked --no-verify --allow-dirty --target-dir "$scratch/packaged"
    mkdir "$scratch/crate"
    tar -xzf "$scratch"/packaged/package/vedette-*.crate -C "$scratch/crate" --strip-components 1
    "${install[@]}" --root "$scratch/from-crate" --path "$scratch/crate"
    for source in git crate; do
        "$scratch/from-$source/bin/vedette" check sentinel.yaml agent.yaml
        echo "ok: cargo install from $source"
    done
    exit
fi

tests/support/install-packages binutils dpkg-dev fish lintian man-db needrestart redis-tools systemd zsh

build() { packaging/debian/build --binary "$VEDETTE_BIN" --compression gzip "$@"; }
old=$(build --output "$scratch/first")
again=$(umask 077; TZ=Asia/Tokyo build --output "$scratch/second")
cmp "$old" "$again"
echo "ok: two builds are identical"
tarball=$(packaging/tarball "$old")
cmp "$tarball" "$(umask 077; packaging/tarball "$again")"
tar --extract --file "$tarball" --directory "$scratch"
unpacked=$scratch/$(basename "$tarball" .tar.gz)
"$unpacked/bin/vedette" check "$unpacked/share/doc/vedette/sentinel.yaml"
(cd "$unpacked/share/doc/vedette" && cat LICENSE-APACHE LICENSE-MIT NOTICE systemd/vedette-server@.service >/dev/null)
grep -o 'share/common-licenses/[A-Za-z0-9.-]*[0-9]' "$unpacked/share/doc/vedette/copyright" | (cd "$unpacked" && xargs cat >/dev/null)
cmp systemd/needrestart.conf "$unpacked/etc/needrestart/conf.d/vedette.conf"
echo "ok: tarball"
lintian --allow-root --fail-on error,warning "$old"
echo "ok: lintian"
new=$(build --output "$scratch/upgrade" --version "$(dpkg-deb --field "$old" Version)+upgrade1")
OLD_PACKAGE=$old NEW_PACKAGE=$new "$@"
