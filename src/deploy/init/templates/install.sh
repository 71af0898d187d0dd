#!/bin/bash
# Installs this folder on {{ script.host }} and starts Vedette. Written by `vedette {{ "host" if script.join else "init" }}`.
#
#   sudo ./install [--replace] [--no-start]
#
# It is safe to run again. It then applies the options of `vedette init` that have changed, and says whether it
# changed anything. Apart from those, an installed file that differs is kept, because it may hold a rotated
# password or an edit. --replace overwrites such files and keeps the old ones as FILE.~N~. Running services are
# never restarted, and data is never changed. --no-start only installs and checks the files.
set -euo pipefail
shopt -s nullglob

host='{{ script.host }}'
id='{{ script.id }}'
sentinel_port='{{ script.sentinel_port }}'
read -ra all_hosts <<< '{{ script.all_hosts|join(" ") }}'
read -ra units <<< '{{ script.units|join(" ")|in_single_quotes }}'
read -ra further_files <<< '{{ script.further_files|join(" ")|in_single_quotes }}'
read -ra old_tls_files <<< '{{ script.old_tls_files|join(" ")|in_single_quotes }}'
read -ra join <<< '{{ script.join|join(" ")|in_single_quotes }}'
# One line for each archiver: its name, its credentials file, and its directory if it has one.
archives='{% for archive in script.archives %}{{ [archive.name, archive.credentials, archive.directory or ""]|join(" ")|in_single_quotes }}
{% endfor %}'

# Has a file for each unit that runs with outdated settings, with the id of that invocation.
outdated=/run/vedette-install

fail() {
    echo "install: $*" >&2
    exit 1
}

# is_this_machine HOST [PATTERN OF ADDRESSES THAT DO NOT COUNT]
is_this_machine() {
    local address
    for address in $(getent ahosts "$1" | cut -d ' ' -f 1 | grep -vE "${2:-^$}" | sort -u); do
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
    elif [ "$is_installed" = yes ]; then
        echo "added $2"
    fi
    changed=yes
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

invocation_of() {
    systemctl show --value --property InvocationID "$1"
}

needs_restart() {
    systemctl is-active --quiet "$1" && [ -f "$outdated/$1" ] && [ "$(<"$outdated/$1")" = "$(invocation_of "$1")" ]
}

apply_options() {
    local output line
    if [ ! -f init-options.json ] || cmp -s init-options.json /etc/vedette/init-options.json; then return; fi
    if [ "$is_installed" = yes ]; then
        /usr/bin/vedette init-apply --help >/dev/null 2>&1 ||
            fail "this folder is from a later release; upgrade /usr/bin/vedette, and run this again"
        output=$(/usr/bin/vedette init-apply .) || fail "correct the cause above and run this again"
        mkdir -p "$outdated"
        while IFS= read -r line; do
            case $line in
            '') ;;
            'restart '*) invocation_of "${line#restart }" >"$outdated/${line#restart }" ;;
            *) echo "$line" ;;
            esac
        done <<< "$output"
    fi
    install -o root -g vedette -m 640 init-options.json /etc/vedette/init-options.json
    changed=yes
}

# Keys that an operator has changed on the host stay, until the folder gets other keys than it had.
install_keys() {
    local source=$1 target=/etc/credstore/vedette.archive-$2 replace=$replace
    local digest=/etc/credstore/.vedette.archive-$2.sha256 current
    current=$(sha256sum <"$source")
    [ ! -f "$digest" ] || [ "$(<"$digest")" = "$current" ] || replace=yes
    put "$source" "$target" 600 root
    grep -qsxF -e "$current" "$digest" || install -m 600 /dev/stdin "$digest" <<< "$current"
}

install_archive() {
    local name=$1 credentials=$2 archive_directory=$3
    put "archive-$name.env" "/etc/vedette/archive-$name.env" 640 vedette
    if [ -z "$archive_directory" ]; then
        [ ! -f "$credentials" ] || install_keys "$credentials" "$name"
        return
    fi
    local drop_in=vedette-archive@$name.service.d/directory.conf
    put "systemd/$drop_in" "/etc/systemd/system/$drop_in" 644 root
    # The files need a permanent owner. systemd uses this user in place of a dynamic one.
    getent passwd vedette-archive >/dev/null ||
        useradd --system --user-group --home-dir /nonexistent --shell /usr/sbin/nologin vedette-archive
    # A directory with content may be shared, so it keeps its owner.
    [ -n "$(ls -A "$archive_directory" 2>/dev/null)" ] || install -d -m 700 -o vedette-archive "$archive_directory"
    runuser -u vedette-archive -- test -w "$archive_directory" ||
        fail "the user vedette-archive cannot write to $archive_directory; allow it, and run this again"
}

# After a migration, the host keeps the certificate of its old server, unless the folder has one.
install_old_certificate() {
    local source names=(host.crt host.key)
    for source in "${old_tls_files[@]}"; do
        if [ ! -e "/etc/vedette/tls/${names[0]}" ]; then
            [ -f "$source" ] || fail "$source does not exist; put this host's file at $PWD/tls/${names[0]}, and run this again"
            put "$source" "/etc/vedette/tls/${names[0]}" 640 vedette
        fi
        names=("${names[@]:1}")
    done
}

install_files() {
    local file mode name directory
    getent group vedette >/dev/null || groupadd --system vedette
    install -d -m 755 /etc/vedette
    install -d -m 750 -g vedette /etc/vedette/secrets /etc/vedette/tls
    [ -d /etc/credstore ] || install -d -m 700 /etc/credstore
    apply_options
    put systemd/needrestart.conf /etc/needrestart/conf.d/vedette.conf 644 root
    put secrets/cluster.secret /etc/credstore/vedette.cluster-secret 600 root
    for file in secrets/*.pass secrets/*.extra tls/* server-*.conf; do put "$file" "/etc/vedette/$file" 640 vedette; done
    install_old_certificate
    # Edited files can have inline secrets, such as a password or a webhook's URL. cli.yaml takes only paths.
    put "sentinel-$id.yaml" "/etc/vedette/sentinel-$id.yaml" 640 vedette
    # A folder that was copied over an earlier one may still have the files of a removed proxy or archiver.
    for file in proxy-*.env; do
        name=${file%.env}
        [[ " ${units[*]} " != *" vedette-proxy@${name#proxy-} "* ]] || put "$file" "/etc/vedette/$file" 640 vedette
    done
    put cli.yaml /etc/vedette/cli.yaml 644 root
    for file in systemd/*.d/*.conf; do
        [[ $file = systemd/vedette-archive@*/directory.conf ]] || put "$file" "/etc/systemd/system/${file#systemd/}" 644 root
    done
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
        # Debian resolves a machine's own name to 127.0.1.1.
        ! grep -qF "$host 127.0.0.1 -::1" "/etc/vedette/$file" || is_this_machine "$host" '^127\.|^::1$' ||
            fail "nothing was started, because $host is no network address of this machine. In bind in" \
                "/etc/vedette/$file, replace it with the address on which the other hosts arrive, and run this again"
    done
}

is_listening() {
    timeout 2 bash -c ": < /dev/tcp/$1/$sentinel_port" 2>/dev/null
}

check_old_sentinel() {
    local unit
    ! systemctl is-active --quiet "vedette-sentinel@$id" || return 0
    for unit in redis-sentinel valkey-sentinel; do
        if systemctl is-active --quiet "$unit" && is_listening "$host"; then
            fail "nothing was started, because $unit has the port $sentinel_port. Both kinds of sentinel would promote" \
                "replicas, so first run this on ALL hosts: sudo systemctl disable --now $unit"
        fi
    done
}

enable_unit() {
    systemctl is-enabled --quiet "$1" && return
    systemctl enable --quiet "$1"
    changed=yes
}

start_units() {
    local unit started restarts=''
    for unit in "${units[@]}"; do
        if systemctl is-active --quiet "$unit"; then
            echo "$unit is already running"
            [ "$replaced" = no ] || echo "  to apply the replaced files, run on one host at a time: sudo systemctl restart $unit"
            ! needs_restart "$unit" || restarts+=" $unit"
            enable_unit "$unit"
            continue
        fi
        # The sentinel and the servers come first in the list, and load the proxy's user only when they start.
        if [[ $unit = vedette-proxy@* && -n $restarts ]]; then
            echo "$unit is not started yet; run this again after the restart of every host"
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
        changed=yes
        enable_unit "$unit"
    done
    [ -z "$restarts" ] || echo "Restart needed for$restarts. Run: sudo vedette host restart"
}

# Joining again would wait for the whole fleet, and count as a change.
has_joined() {
    [ -f /etc/vedette/joined ] && [ "$(</etc/vedette/joined)" = "${join[*]}" ] &&
        [ -s "/var/lib/vedette/sentinel-$id/raft.redb" ]
}

report_change() {
    if [ "$changed" = yes ]; then echo "Changed this host."; else echo "Nothing changed on this host."; fi
}

report() {
    local other missing='' deadline=$((SECONDS + 30))
    for other in "${all_hosts[@]}"; do
        is_listening "$other" || missing+=" $other"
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

replace=no start=yes kept=no replaced=no changed=no is_installed=no
[ ! -e "/etc/vedette/sentinel-$id.yaml" ] || is_installed=yes
for argument in "$@"; do
    case $argument in
    --replace) replace=yes ;;
    --no-start) start=no ;;
    *)
        echo "usage: sudo $0 [--replace] [--no-start]" >&2
        exit 2
        ;;
    esac
done
cd "$(dirname "$(realpath "$0")")"
umask 022
check_machine
install_program
install_files
check_files
if [ "$start" = no ]; then
    report_change
    echo "The files are installed and valid. To start Vedette, run this again without --no-start."
elif [ -z "${join[*]}" ]; then
    check_old_sentinel
    start_units
    report_change
    report
elif has_joined; then
    start_units
    report_change
else
    /usr/bin/vedette host join --before-start "${join[@]}" ||
        fail "nothing was started. If a secret has changed, write this folder again and run: sudo $0 --replace"
    start_units
    /usr/bin/vedette host join "${join[@]}"
    echo "${join[*]}" >/etc/vedette/joined
    changed=yes
    report_change
fi
