#![no_main]

#[path = "../../tests/world/fuzzed/documents.rs"]
mod documents;

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| documents::read(bytes));
