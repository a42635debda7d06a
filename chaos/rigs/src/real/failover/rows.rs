//! Which rows of the table are measured.

use std::fmt;

use clap::Args;
use quorate_lab::partial::PartialFault;

use super::{Blow, partial};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum LeaderFault {
    Total(Blow),
    Partial(PartialFault),
}

/// The default has every total fault and no partial one.
#[derive(Debug, Default, Args)]
pub(crate) struct RowFlags {
    /// Only these faults, such as Kill,DropInbound.
    #[arg(long, value_name = "KINDS", value_delimiter = ',', value_parser = LeaderFault::parse)]
    faults: Vec<LeaderFault>,
    /// How often the leader gets each partial fault, each time in a new cluster; at most --times.
    #[arg(long, value_name = "N", default_value_t = 3)]
    pub(super) partial_times: usize,
}

impl RowFlags {
    pub(super) fn includes(&self, fault: LeaderFault) -> bool {
        self.faults.is_empty() || self.faults.contains(&fault)
    }
}

impl LeaderFault {
    fn parse(name: &str) -> Result<Self, String> {
        let all = || Blow::ALL.map(Self::Total).into_iter().chain(PartialFault::ALL.map(Self::Partial));
        let found = all().find(|fault| fault.name().eq_ignore_ascii_case(name));

        found.ok_or_else(|| format!("expected one of {}", all().map(Self::name).collect::<Vec<_>>().join(", ")))
    }

    fn name(self) -> String {
        match self {
            Self::Total(fault) => format!("{fault:?}"),
            Self::Partial(fault) => fault.to_string(),
        }
    }
}

impl fmt::Display for LeaderFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Total(fault) => fault.fmt(f),
            Self::Partial(fault) => f.write_str(partial::title(*fault)),
        }
    }
}
