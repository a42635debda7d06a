//! What upstream charges for a call. The same formulas serve the estimate, on the largest sizes, and the evaluation.

use crate::meter::Meter;
use crate::value::Opaque;
use crate::{Error, Value};

pub(crate) const LIST: u64 = 10;
pub(crate) const MAP: u64 = 30;
pub(crate) const OBJECT: u64 = 40;
/// So an expression asks the authorizer twice at most.
const AUTHORIZATION: u64 = 350_000;

/// Named after what the call does with its arguments, the receiver being the first.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Price {
    Unit,
    Read,
    ReadTwice,
    /// Like `Read`, for the functions of the language itself.
    Convert,
    Affix,
    Compare,
    Concatenate,
    Contain,
    Member,
    Search,
    Walk,
    Join,
    Pairs(u64),
    Produce,
    Flatten,
    Sort,
    Network {
        masks: bool,
        parses: bool,
    },
    Validate,
    Selector,
    Authorize,
}

/// Rounded up, with the errors of floating point that show in upstream's figures.
#[expect(clippy::cast_precision_loss, clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "saturates")]
pub(crate) fn scaled(size: u64, factor: f64) -> u64 {
    (size as f64 * factor).ceil() as u64
}

pub(crate) fn reading(size: u64) -> u64 {
    scaled(size, 0.1)
}

pub(crate) fn producing(items: u64) -> u64 {
    items.saturating_add(LIST + 1)
}

impl Price {
    /// Where the sizes of the first two arguments decide.
    pub(crate) fn of_sizes(self, first: u64, second: u64) -> u64 {
        match self {
            Self::Read | Self::Convert => reading(first),
            Self::ReadTwice => scaled(first, 0.2),
            Self::Affix => reading(second),
            Self::Compare => reading(first.min(second)),
            Self::Concatenate => reading(first.saturating_add(second)),
            Self::Contain => reading(first).saturating_mul(reading(second)),
            Self::Member => second,
            Self::Search => reading(first.saturating_add(1)).saturating_mul(scaled(second, 0.25)),
            Self::Pairs(times) => first.saturating_mul(second).saturating_mul(times).saturating_add(1),
            Self::Network { masks, parses } => {
                scaled(first, 0.2) + u64::from(masks) * (reading(first) + 1) + u64::from(parses) * reading(second)
            }
            Self::Selector => scaled(second, 0.5).saturating_mul(LIST + OBJECT).saturating_add(LIST + reading(second)),
            Self::Authorize => AUTHORIZATION,
            Self::Unit | Self::Walk | Self::Join | Self::Produce | Self::Flatten | Self::Sort | Self::Validate => 1,
        }
    }

    /// Upstream knows some prices by overload, and so misses them where types left several open.
    pub(crate) fn when_ambiguous(self) -> Self {
        match self {
            Self::Convert | Self::Compare | Self::Concatenate | Self::Member | Self::Sort => Self::Unit,
            Self::Network { masks, .. } => Self::Network { masks, parses: false },
            price => price,
        }
    }

    pub(crate) fn before(self, arguments: &[Value<'_>], meter: &mut Meter) -> Result<u64, Error> {
        let size = |index: usize| arguments.get(index).map_or(0, |argument| argument.size() as u64);
        Ok(match (self, arguments) {
            (Self::Unit, _) | (Self::Compare, [Value::Opaque(_), _]) => 1,
            (Self::Join | Self::Produce, _) => 0,
            (Self::Affix, _) => reading(size(1)),
            (Self::Walk, [first, ..]) => walking(first, meter)?,
            (Self::Flatten, [_, Value::Int(depth)]) => {
                producing(size(0).saturating_mul(u64::try_from(*depth).unwrap_or(1)))
            }
            (Self::Flatten, _) => producing(size(0)),
            (Self::Sort, [.., Value::List(keys)]) => {
                let pairs = (keys.len() as u64).pow(2);
                let is_text = pairs > 0 && matches!(keys.get(0, meter)?, Value::String(_) | Value::Bytes(_));
                producing(2 * pairs + if is_text { pairs / 10 } else { 0 })
            }
            (Self::Validate, [format, _]) => match format.opaque() {
                Some(Opaque::Format(format)) => Self::Search.of_sizes(size(1), format.pattern_length),
                _ => 1,
            },
            _ => self.of_sizes(size(0), size(1)),
        })
    }

    pub(crate) fn after(self, result: &Value<'_>) -> u64 {
        match self {
            Self::Join => scaled(result.size() as u64, 0.2),
            Self::Produce => producing(result.size() as u64),
            _ => 0,
        }
    }
}

fn walking(value: &Value<'_>, meter: &mut Meter) -> Result<u64, Error> {
    match value {
        Value::String(_) | Value::Bytes(_) => Ok(value.bytes().len() as u64 / 10),
        Value::List(list) => (0..list.len()).map(|index| walking(&list.get(index, meter)?, meter)).sum(),
        Value::Map(map) => {
            map.entries(meter)?.iter().map(|(key, value)| Ok(walking(key, meter)? + walking(value, meter)?)).sum()
        }
        _ => Ok(1),
    }
}
