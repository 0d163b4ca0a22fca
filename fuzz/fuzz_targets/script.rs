#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    lua::fuzz::script(input);
});
