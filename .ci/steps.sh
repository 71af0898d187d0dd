# shellcheck shell=bash
# Runs named steps in parallel and prints the time of each. Source this file from the project's root.

declare -A step_pids=()

# start_step NAME COMMAND...
# The output goes to target/logs/NAME.log, and is printed in one piece when the step ends.
start_step() {
    local name=$1 log=target/logs/$1.log started=$SECONDS
    shift
    mkdir -p target/logs
    echo "== $name: started, see $log"
    (
        # Bash would make a background job ignore Ctrl-C, and the processes under test would inherit that.
        trap - INT QUIT
        set +e
        (set -e; "$@") </dev/null >"$log" 2>&1
        status=$? result=passed
        [ $status = 0 ] || result=FAILED
        echo "== $name: $result in $((SECONDS - started)) s" >>"$log"
        flock target/logs cat "$log"
        exit $status
    ) &
    step_pids[$name]=$!
}

# finish_steps [NAME...]
# Waits for these steps, or for all that were started, and fails if one of them did.
finish_steps() {
    local name failed=()
    [ $# -gt 0 ] || set -- "${!step_pids[@]}"
    for name in "$@"; do
        wait "${step_pids[$name]}" || failed+=("$name")
        unset "step_pids[$name]"
    done
    [ ${#failed[@]} -gt 0 ] || return 0
    echo "FAILED: ${failed[*]}; see target/logs" >&2
    return 1
}

# run_step NAME COMMAND...
# Waits for the step. The following steps run even if it fails, so that one run shows all failures.
run_step() {
    [ ! -e target/logs/ended ] || exit 1
    start_step "$@"
    finish_steps "$1" || echo "$1" >>target/logs/failed
}

# side_by_side FUNCTION...
side_by_side() {
    local name pids=() pid
    for name in "$@"; do
        "$name" &
        pids+=($!)
    done
    for pid in "${pids[@]}"; do wait "$pid"; done
}

all_steps_passed() { [ ! -e target/logs/failed ]; }

# For steps that only compute, so that they do not delay processes whose timeouts are under test.
low_priority() {
    renice --priority 19 --pid "$BASHPID" >/dev/null
    "$@"
}
