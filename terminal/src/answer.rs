//! A command's output: [`quorate_env::answer`] behind the filter.

use std::error::Error;
use std::fmt::Display;
use std::io::Write;
use std::process::ExitCode;

use quorate_env::answer::{self, Unwritten};

use crate::escape;

/// Writes to standard output.
pub fn print(text: &str) -> Result<(), Unwritten> {
    answer::print(&escape::text(text))
}

/// Writes a line to standard output.
pub fn say(line: impl Display) -> Result<(), Unwritten> {
    print(&format!("{line}\n"))
}

/// Writes a line to standard error.
pub fn diagnostic(message: &str) {
    let _nowhere_to_report = writeln!(std::io::stderr(), "{}", escape::text(message));
}

/// Reports a failed command on standard error, unless its only failure is a closed pipe.
pub fn failure(error: &(dyn Error + 'static), message: &str) -> ExitCode {
    answer::failure(error, &escape::text(message))
}

/// Standard error, for the log of a command that must lose no line. Each write must be whole characters.
#[derive(Debug)]
pub struct Diagnostics;

impl Write for Diagnostics {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        std::io::stderr().write_all(escape::text(&String::from_utf8_lossy(bytes)).as_bytes())?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}
