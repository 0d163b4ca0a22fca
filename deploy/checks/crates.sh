# Every crate that users get can be packaged, with all of its sources. Nothing is compiled.
. deploy/checks/assert.sh

cargo package --locked --no-verify --allow-dirty --target-dir "$WORK" --workspace --exclude=insidb-{blackbox,harness,oracle,sim,testkit}
for crate in "$WORK"/package/*.crate; do
    name=$(basename "$crate" .crate)
    tar -C "$WORK" -xf "$crate"
    diff -r "$WORK/$name/src" "crates/$(cut -d - -f 2 <<<"$name")/src"
done
