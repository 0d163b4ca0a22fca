#!/usr/bin/env bash
# Puts one deliberate bug after another into a clean tree of HEAD and demands that the suite finds it: see README.md.
#   mutations/run.sh               all of them
#   mutations/run.sh 07 fence      those whose names contain one of these
# The tree and its builds stay in target/mutations, and the commands' output in target/mutations-said.
# With INSIDB_MUTATIONS_RESULTS, the output goes to that directory, and a run resumes from the results there.
set -uo pipefail
fail() { echo "mutations/run.sh: $1" >&2; exit 2; }
[[ $* != *--help* ]] || { sed -n '2,/^set/s/^# \?//p' "$0"; exit; }
top=$(git -C "$(dirname "$0")" rev-parse --show-toplevel) || exit 2
target=$(realpath -m "${CARGO_TARGET_DIR:-$top/target}")
# Cargo goes by modification times, so in a shared directory it would take a build with a bug for one of the real tree.
export CARGO_TARGET_DIR=$target/mutations
export INSIDB_SIM_JOBS=${INSIDB_SIM_JOBS:-$(nproc)} CARGO_PROFILE_DEV_DEBUG=0
said=${INSIDB_MUTATIONS_RESULTS:-$target/mutations-said}
[ -n "${INSIDB_MUTATIONS_RESULTS:-}" ] || rm -f "$said/passed"
# No command takes as long on two slow cores; a bug may well make something wait for ever.
seconds_max=2400

mkdir -p "$said" "$CARGO_TARGET_DIR" && exec 3>"$CARGO_TARGET_DIR/lock" || exit 2
flock --nonblock 3 || fail "another run uses $CARGO_TARGET_DIR. Wait for it to end."
# All bugs and runs share one tree, so that only changed files are built again.
tree=$CARGO_TARGET_DIR/tree
commit=$(git -C "$top" rev-parse HEAD) || exit 2
git init --quiet "$tree" && git -C "$tree" fetch --quiet --depth 1 "$top" HEAD || exit 2
reset() { git -C "$tree" checkout --quiet --force --detach "$commit" && git -C "$tree" clean --quiet --force -d; }
reset || exit 2

# The value of a line of a patch's header.
field() { sed -n '/^diff --git/q; s/^'"$2"': //p' "$1"; }
# Runs a command of a header in the tree; what it says goes to the file.
run() {
    env --chdir "$tree" timeout "$seconds_max" bash -c "$1" </dev/null >"$2" 2>&1 3>&- &
    wait $!
}
# timeout has a process group of its own, which Ctrl-C does not reach.
trap 'kill $! 2>/dev/null; exit 130' INT TERM
# Whether a command has passed without a bug, or a bug was caught.
has_passed() { grep --quiet --no-messages --line-regexp --fixed-strings -- "$1" "$said/passed"; }

patches=()
for patch in "$top"/mutations/*.patch; do
    [ $# -eq 0 ] && patches+=("$patch")
    for word; do [[ $(basename "$patch") == *"$word"* ]] && patches+=("$patch") && break; done
done
for word; do [[ ${patches[*]##*/} == *"$word"* ]] || fail "no mutation matches '$word'. mutations/README.md lists them."; done
for patch in "${patches[@]}"; do
    [[ $(field "$patch" Command) && $(field "$patch" Output) ]] || fail "$patch needs the header lines Command and Output."
done

echo "$(git -C "$tree" log -1 --format='%h %s'): what must pass without a bug"
while read -r command; do
    has_passed "$command" && continue
    run "$command" "$said/clean" || { echo "FAILED without a bug: $command"; tail -40 "$said/clean"; exit 1; }
    echo "$command" >>"$said/passed"
    echo "passed  $command"
done < <(for patch in "${patches[@]}"; do field "$patch" Command; done | sort -u)

bad=0
printf '\n%-36s %-9s %7s  %s\n' mutation verdict seconds said
for patch in "${patches[@]}"; do
    name=$(basename "$patch" .patch)
    version="$name $(git hash-object "$patch")"
    has_passed "$version" && printf '%-36s caught earlier\n' "$name" && continue
    reset && git -C "$tree" apply "$patch" || exit 2
    began=$SECONDS
    if run "$(field "$patch" Command)" "$said/$name"; then
        verdict=SURVIVED
    elif grep --quiet --extended-regexp -- "$(field "$patch" Output)" "$said/$name"; then
        verdict=caught
        echo "$version" >>"$said/passed"
    else
        # It may not have been built.
        verdict=UNCLEAR
    fi
    [ $verdict = caught ] || bad=$((bad + 1))
    line=$(grep --max-count=1 --extended-regexp -- "$(field "$patch" Output)" "$said/$name")
    printf '%-36s %-9s %7s  %s\n' "$name" "$verdict" $((SECONDS - began)) "${line:0:150}"
done
echo "Not caught: $bad of ${#patches[@]}. The commands' output is in $said."
[ $bad -eq 0 ]
