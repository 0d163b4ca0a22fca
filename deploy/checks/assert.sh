# Every check begins with this file. It fails at the first command that fails, and names the line.
set -Eeuo pipefail
: "${WORK:?run the checks through deploy/test.sh}"
trap 'echo "${BASH_SOURCE[0]}:$LINENO failed (called from line ${BASH_LINENO[*]})" >&2' ERR

# prints PATTERN COMMAND…: the command succeeds, and its whole output matches the shell pattern.
prints() {
    local output
    # shellcheck disable=SC2053
    output=$("${@:2}") && [[ $output = $1 ]] && return
    echo "${*:2}: expected '$1', got '$output'" >&2
    return 1
}

# fails_with TEXT COMMAND…: the command fails, and says so with this text.
fails_with() {
    local output
    ! output=$("${@:2}" 2>&1) && [[ $output = *"$1"* ]] && return
    echo "${*:2}: expected a failure with '$1', got '$output'" >&2
    return 1
}

# eventually COMMAND…: the command succeeds within 90 seconds.
eventually() {
    local deadline=$((SECONDS + 90))
    while ((SECONDS < deadline)); do
        if "$@" &>/dev/null; then return; fi
        sleep 0.2
    done
    "$@"
}

# block PAGE LANGUAGE NUMBER: prints a block of code from the docs.
block() {
    awk -v fence="\`\`\`$2" -v number="$3" '/^```/ { is_inside = $0 == fence && ++seen == number; next } is_inside' "$1" | grep ''
}
