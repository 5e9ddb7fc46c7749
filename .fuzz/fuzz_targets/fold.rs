#![no_main]

#[path = "../../tests/world/fuzzed/fold.rs"]
mod fold;

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| fold::check_stream(bytes));
