//! What figures are to be, read from a table: report, figure and bound, apart by tabs.

use std::fmt;

use anyhow::{Context, Result, bail};

#[derive(Debug)]
pub struct Goal {
    /// The name of a report, with `N` for each number.
    report: String,
    figure: String,
    pub bound: Bound,
}

#[derive(Clone, Copy, Debug)]
pub enum Bound {
    /// `better F`: at least so many times better than the peer.
    Better(f64),
    /// `most V`: in the figure's unit.
    Most(f64),
    /// `grown P`: at most so many percent above the report whose name is this one's up to its comma.
    Grown(f64),
}

impl Goal {
    /// Lines that begin with `#` are remarks.
    pub fn read_all(table: &str) -> Result<Vec<Self>> {
        let lines = table.lines().filter(|line| !line.starts_with('#'));
        lines.map(|line| Self::read(line).with_context(|| format!("goal {line:?}"))).collect()
    }

    fn read(line: &str) -> Result<Self> {
        let [report, figure, bound] = line.split('\t').collect::<Vec<_>>()[..] else { bail!("not three columns") };
        let bound = match bound.split_once(' ') {
            Some(("better", factor)) => Bound::Better(factor.parse()?),
            Some(("most", value)) => Bound::Most(value.parse()?),
            Some(("grown", percent)) => Bound::Grown(percent.parse()?),
            _ => bail!("no bound"),
        };
        Ok(Self { report: report.to_owned(), figure: figure.to_owned(), bound })
    }

    pub fn is_for(&self, report: &str, figure: &str) -> bool {
        let words = report.split([' ', ',']).map(|word| if word.parse::<u64>().is_ok() { "N" } else { word });
        self.figure == figure && words.eq(self.report.split([' ', ',']))
    }
}

impl fmt::Display for Goal {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} | {}", self.report, self.figure)
    }
}
