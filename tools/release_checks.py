"""The checks of testing/release-check.sh. Those of one lane start in this order."""

import re
from collections.abc import Iterator
from pathlib import Path

from inputs import Inputs
from release_runner import Check, Lane, main

FUZZ_SECONDS = 180
PROGRAMS = ("crates/server", "crates/cli")
SIMULATOR = ("testing/sim",)
REPEATS = "testing/repeats.txt"
BUILD = "cargo build --workspace --bins --examples --locked"
NEXTEST = "cargo nextest run --workspace --tests --locked --no-tests fail"
# `cargo test` also succeeds if its filter matches no test.
DEMAND_A_PASS = " | awk '1; /^test result: ok. [1-9]/ { ok = 1 } /^test result: FAILED/ { ok = 0 } END { exit !ok }'"


def with_real_nodes() -> Iterator[Check]:
    command = f"INSIDB_TIME_BOUNDS=1 {NEXTEST} --test-threads 1 --filterset 'test(/_in_time$/)'"
    yield Check("time-bounds", Lane.ALONE, Inputs(("*",), ("*",)), command)
    command = f"INSIDB_CRASH_ROUNDS=20 INSIDB_CORRUPTION_CASES=24 INSIDB_TEST_KILL_ROUNDS=5 {NEXTEST} --filterset"
    command += " 'package(insidb-server) & test(/^(crash|crash_cluster|corruption)::|^sdk::kills_under_load/)'"
    yield Check("rounds", Lane.FOREGROUND, Inputs(PROGRAMS, ("soak", "cluster")), command)
    command = f"""./test.sh build && {NEXTEST} --filterset "$(grep -v '^#' {REPEATS})" """
    yield Check("repeats", Lane.FOREGROUND, Inputs((*PROGRAMS, *SIMULATOR), ("*",), (REPEATS,)), command)
    clients = Inputs(PROGRAMS, ("redis",))
    # nextest would end these tests after five minutes.
    for name, setting, test in ("stalls", "STALLS=20", "celery_loses"), ("queues", "QUEUE_KILLS=10", "job_queues"):
        command = f"./test.sh build && INSIDB_{setting} cargo test --workspace --test redis --locked clients::{test}"
        yield Check(name, Lane.FOREGROUND, clients, command + DEMAND_A_PASS)
    command = f"{BUILD} && INSIDB_OUTAGE_S=600 cargo test --workspace --test commands --locked"
    command += " history::destination::an_outage_of_the_bucket"
    yield Check("outage", Lane.FOREGROUND, Inputs(PROGRAMS, ("commands",)), command + DEMAND_A_PASS)
    command = f'{BUILD} && crates/server/tests/redis/clients/n8n/run.sh "$CARGO_TARGET_DIR"/{{n8n,debug}}'
    yield Check("n8n", Lane.FOREGROUND, clients, command)
    yield Check("arm64", Lane.FOREGROUND, Inputs(PROGRAMS, files=("testing/smoke*.sh",)), "testing/smoke-arm64.sh")
    upgrade = Inputs(PROGRAMS, ("cluster", "faults"), ("testing/upgrade.sh",))
    yield Check("upgrade", Lane.FOREGROUND, upgrade, f"{BUILD} && testing/upgrade.sh")


def fuzzers() -> Iterator[Check]:
    for file in sorted(Path("fuzz/fuzz_targets").glob("*.rs")):
        named = [crate for crate in Path("crates").iterdir() if f"{crate.name}::" in file.read_text()]
        files = (str(file), f"fuzz/corpus/{file.stem}/*", "fuzz/Cargo.*", "fuzz/run.sh")
        command = f"env -u CARGO_TARGET_DIR fuzz/run.sh {FUZZ_SECONDS} {file.stem}"
        yield Check(f"fuzz-{file.stem}", Lane.CORE, Inputs(tuple(map(str, named)) or ("*",), files=files), command)


def computations() -> Iterator[Check]:
    script = "testing/link-macos.sh"
    yield Check("macos", Lane.BACKGROUND, Inputs(PROGRAMS, files=(script,)), script)
    for first in range(1, 1000, 100):
        command = f'{BUILD} && "$CARGO_TARGET_DIR/debug/insidb-sim" --seed {first} --seeds 100 --keep-going'
        yield Check(f"seeds-{first}-{first + 99}", Lane.BACKGROUND, Inputs(SIMULATOR), command)
    command = 'cargo run --locked --target-dir "$CARGO_TARGET_DIR/validating" --package insidb-sim'
    command += " --config profile.dev.package.validit.debug-assertions=true -- --seed 1001 --seeds 200 --keep-going"
    yield Check("seeds-validating", Lane.BACKGROUND, Inputs(SIMULATOR), command)
    for file in sorted(Path("testing/sim/tests/long_transcripts").iterdir()):
        command = f'{BUILD} && "$CARGO_TARGET_DIR/debug/insidb-sim" --transcript {file}'
        yield Check(f"transcript-{file.name}", Lane.BACKGROUND, Inputs(SIMULATOR, files=(str(file),)), command)


def inputs_of_mutation(patch: Path) -> Inputs:
    files = (str(patch), "mutations/run.sh", "tools/weave.py", "tools/rust_tokens.py")
    text = patch.read_text()
    if "\nCommand: insidb-sim " in text:
        return Inputs(SIMULATOR, (), files)
    if test := re.search(r"\nCommand: cargo test .*--test (\w+)", text):
        owners = tuple(str(path.parents[1]) for path in Path().glob(f"*/*/tests/{test[1]}"))
        return Inputs(owners or ("*",), (test[1],), files)
    return Inputs(("*",), ("lib",) if re.search(r"\nCommand: cargo test .*--lib ", text) else ("*",), files)


def mutations() -> Iterator[Check]:
    for patch in sorted(Path("mutations").glob("*.patch")):
        command = f'INSIDB_MUTATIONS_RESULTS="$CARGO_TARGET_DIR/release-check/mutations" mutations/run.sh {patch.stem}'
        yield Check(f"mutations-{patch.stem}", Lane.FOREGROUND, inputs_of_mutation(patch), command)


def checks() -> list[Check]:
    return [*with_real_nodes(), *fuzzers(), *computations(), *mutations()]


if __name__ == "__main__":
    main(checks())
