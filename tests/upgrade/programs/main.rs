//! Programs that were written against each release. `make test` runs them on this version, and `make test-upgrade` on
//! the release itself. Do not edit them to make them compile or pass.
//!
//! `at_4ed1652_bench.rs` and `at_4ed1652_chaos.rs` are tests of the packages that they use.
#![expect(deprecated, reason = "released items that the product has outgrown")]

mod at_4ed1652;
mod at_4ed1652_node;
mod at_5646ebbe;
mod at_f5889dea;
