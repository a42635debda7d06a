//! The library of `quorate-chaos` at 4ed1652. No crate may depend on it, so this is its own package's test `released`.

use quorate_chaos::check::Promise;
use quorate_chaos::history::{History, KeyRange};

#[test]
fn the_checker_rejects_an_empty_history() {
    let report: quorate_chaos::Report = quorate_chaos::check(&History::default());
    assert!(report.violations.contains_key(&Promise::Vacuous), "{report}");
}

#[test]
fn a_range_of_one_key_contains_no_other() {
    assert!(KeyRange::key("a").contains("a") && !KeyRange::key("a").contains("ab"));
}
