//! `quorate-diff`: the differential tester.

use std::process::ExitCode;

use clap::Parser;
use quorate_env::answer;
use quorate_tests::differential::{Options, run};

fn main() -> ExitCode {
    match run(&Options::parse()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => answer::failure(error.as_ref(), &format!("quorate-diff: {error:#}")),
    }
}
