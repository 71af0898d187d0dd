#!/bin/bash
# Installs this folder on {{ script.host }} and starts Vedette. Written by `vedette {{ "host" if script.join else "init" }}`.
#
#   sudo ./install [--replace]
#
# It is safe to run again. An installed file that differs is kept, because it may hold a rotated password or
# an edit. --replace overwrites such files and keeps the old ones as FILE.~N~. Running services are never
# restarted, and data is never changed.
set -euo pipefail
shopt -s nullglob

host='{{ script.host }}'
id='{{ script.id }}'
sentinel_port='{{ sentinel_port }}'
read -ra all_hosts <<< '{{ script.all_hosts|join(" ") }}'
read -ra units <<< '{{ script.units|join(" ")|in_single_quotes }}'
read -ra further_files <<< '{{ script.further_files|join(" ")|in_single_quotes }}'
read -ra join <<< '{{ script.join|join(" ")|in_single_quotes }}'
# One line for each archiver: its name, its credentials file, and its directory if it has one.
archives='{% for archive in script.archives %}{{ [archive.name, archive.credentials, archive.directory or ""]|join(" ")|in_single_quotes }}
{% endfor %}'

fail() {
    echo "install: $*" >&2
    exit 1
}

is_this_machine() {
    local address
    for address in $(getent ahosts "$1" | cut -d ' ' -f 1 | sort -u); do
        [[ $(ip route get "$address" 2>/dev/null) != local* ]] || return 0
    done
    return 1
}

check_machine() {
    local version other file
    [ "$(id -u)" = 0 ] || fail "this needs root; run: sudo $0"
    [ -d /run/systemd/system ] || fail "systemd is not running on this machine"
    version=$(systemctl --version | sed -n '1s/^systemd \([0-9]*\).*/\1/p')
    [ "$version" -ge 251 ] || fail "the units need systemd 251 or later for their credentials; this is $version"
    # Behind NAT no interface has the host's address, so only a match with another host is an error.
    if ! is_this_machine "$host"; then
        for other in "${all_hosts[@]}"; do
            ! is_this_machine "$other" || fail "this folder is for $host, but this machine is $other; use the folder $other"
        done
        echo "warning: no network interface of this machine has the address of $host" >&2
    fi
    for file in /etc/vedette/sentinel-*.yaml; do
        [ "$file" = "/etc/vedette/sentinel-$id.yaml" ] || [ -e "/etc/vedette/sentinel-$id.yaml" ] ||
            fail "$file belongs to another installation; disable its unit and remove the file first"
    done
}

# put SOURCE TARGET MODE GROUP
put() {
    if [ -e "$2" ]; then
        cmp -s "$1" "$2" && return
        if [ "$replace" = no ]; then
            echo "kept $2, which differs from this folder"
            kept=yes
            return
        fi
        echo "replaced $2"
        replaced=yes
    fi
    install -D --backup=numbered -o root -g "$4" -m "$3" "$1" "$2"
}

# Runs a copy, because the folder may be on a noexec file system.
check_program() {
    local copy=/usr/bin/.vedette-check status=0
    install -m 755 "$1" "$copy"
    "$copy" --version >/dev/null || status=$?
    rm "$copy"
    [ "$status" = 0 ] || fail "$(realpath "$1") does not run on this machine;" \
        "replace it with a build for $(uname -m) and this Linux release, and run this again"
}

# The binary and the units go where the package puts them, so that a later package replaces them.
install_program() {
    local binary unit
    if dpkg-query --search /usr/bin/vedette >/dev/null 2>&1; then return; fi
    binary=$(PATH=/usr/bin:$PATH command -v vedette) || true
    [ ! -f vedette ] || binary=./vedette
    [ -n "$binary" ] || fail "vedette is not installed; install the package, or copy the binary to $PWD/vedette"
    if [ ! -e /usr/bin/vedette ] || [ "$replace" = yes ]; then check_program "$binary"; fi
    put "$binary" /usr/bin/vedette 755 root
    for unit in systemd/*.service; do put "$unit" "/usr/lib/systemd/system/${unit#systemd/}" 644 root; done
}

install_archive() {
    local name=$1 credentials=$2 archive_directory=$3
    put "archive-$name.env" "/etc/vedette/archive-$name.env" 640 vedette
    if [ -z "$archive_directory" ]; then
        [ ! -f "$credentials" ] || put "$credentials" "/etc/credstore/vedette.archive-$name" 600 root
        return
    fi
    # The files need a permanent owner. systemd uses this user in place of a dynamic one.
    getent passwd vedette-archive >/dev/null ||
        useradd --system --user-group --home-dir /nonexistent --shell /usr/sbin/nologin vedette-archive
    # A directory with content may be shared, so it keeps its owner.
    [ -n "$(ls -A "$archive_directory" 2>/dev/null)" ] || install -d -m 700 -o vedette-archive "$archive_directory"
    runuser -u vedette-archive -- test -w "$archive_directory" ||
        fail "the user vedette-archive cannot write to $archive_directory; allow it, and run this again"
}

install_files() {
    local file mode name directory
    getent group vedette >/dev/null || groupadd --system vedette
    install -d -m 755 /etc/vedette
    install -d -m 750 -g vedette /etc/vedette/secrets /etc/vedette/tls
    [ -d /etc/credstore ] || install -d -m 700 /etc/credstore
    put secrets/cluster.secret /etc/credstore/vedette.cluster-secret 600 root
    for file in secrets/*.pass secrets/*.extra tls/* server-*.conf; do put "$file" "/etc/vedette/$file" 640 vedette; done
    # Edited files can have inline secrets, such as a password or a webhook's URL. cli.yaml takes only paths.
    for file in "sentinel-$id.yaml" proxy-*.env; do put "$file" "/etc/vedette/$file" 640 vedette; done
    put cli.yaml /etc/vedette/cli.yaml 644 root
    for file in systemd/*.d/*.conf; do put "$file" "/etc/systemd/system/${file#systemd/}" 644 root; done
    for file in "${further_files[@]}"; do
        [[ $file != secrets/*.pass && $file != secrets/*.extra && $file != tls/* ]] || continue
        mode=640
        [ ! -x "$file" ] || mode=750
        put "./$file" "/etc/vedette/$file" "$mode" vedette
    done
    while read -r name file directory; do
        [ -z "$name" ] || install_archive "$name" "$file" "$directory"
    done <<< "$archives"
    systemctl daemon-reload
    if [ "$kept" = yes ]; then echo "To overwrite the kept files, run: sudo $0 --replace"; fi
}

check_files() {
    local file
    for file in server-*.conf "sentinel-$id.yaml"; do
        /usr/bin/vedette check "/etc/vedette/$file" || fail "nothing was started; correct /etc/vedette/$file and run this again"
    done
}

start_units() {
    local unit started
    for unit in "${units[@]}"; do
        if systemctl is-active --quiet "$unit"; then
            echo "$unit is already running"
            [ "$replaced" = no ] || echo "  to apply the replaced files, run on one host at a time: sudo systemctl restart $unit"
            continue
        fi
        started=$(date +%s)
        if ! systemctl start "$unit" 2>/dev/null; then
            # Otherwise systemd would keep restarting it.
            systemctl stop "$unit"
            journalctl --no-pager --output cat --lines 20 --since "@$started" --unit "$unit" >&2 || true
            fail "$unit did not start; correct the cause above and run this again"
        fi
        echo "started $unit"
    done
    systemctl enable --quiet "${units[@]}"
}

report() {
    local other missing='' deadline=$((SECONDS + 30))
    for other in "${all_hosts[@]}"; do
        timeout 2 bash -c ": < /dev/tcp/$other/$sentinel_port" 2>/dev/null || missing+=" $other"
    done
    if [ -n "$missing" ]; then
        echo "Installed. No answer yet on port $sentinel_port from:$missing"
        echo "Install those hosts or open their ports, then run: sudo vedette status"
        return
    fi
    echo "Installed. Every host answers; waiting for the fleet."
    until /usr/bin/vedette status >/dev/null 2>&1; do
        if [ "$SECONDS" -ge "$deadline" ]; then
            echo "The fleet is not healthy yet. For the reason, run: sudo vedette status"
            echo "If this host replaces a lost one, its folder may be outdated. Write a current"
            echo "one with: vedette host replace $host"
            return
        fi
        sleep 0.2
    done
    echo "The fleet is healthy. To see it, run: sudo vedette status"
}

replace=no kept=no replaced=no
case "$*" in
'') ;;
--replace) replace=yes ;;
*)
    echo "usage: sudo $0 [--replace]" >&2
    exit 2
    ;;
esac
cd "$(dirname "$(realpath "$0")")"
umask 022
check_machine
install_program
install_files
check_files
if [ -z "${join[*]}" ]; then
    start_units
    report
else
    /usr/bin/vedette host join --before-start "${join[@]}" ||
        fail "nothing was started. If a secret has changed, write this folder again and run: sudo $0 --replace"
    start_units
    /usr/bin/vedette host join "${join[@]}"
fi
