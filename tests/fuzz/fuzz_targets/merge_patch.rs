#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| quorate_fuzz::writes::merge_patch(&mut bytes.into()));
