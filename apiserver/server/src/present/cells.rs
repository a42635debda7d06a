//! The cells of a table's row. They tell ages, so they are shared for as long as they stay the same.

use bytes::Bytes;
use jiff::Timestamp;
use quorate_api::object::Object;
use quorate_api::status::Status;
use quorate_apiserver_registry::json::push_json;
use quorate_apiserver_storage::{Borrowed, stored_status};

use super::{Place, Presenter};

const MINUTE: i64 = 60;

impl Presenter {
    /// A row up to its object. Without a `place` the version need not be what the store has, and nothing is shared.
    pub(super) fn cells(&self, stored: &Borrowed<'_>, place: Option<Place>) -> Result<Bytes, Status> {
        let second = self.now.as_second();
        let of_now = || self.cells_at(&stored.object().map_err(stored_status)?, second);
        match place {
            None => of_now().map(Bytes::from),
            // The watchers of an event come at about the same time.
            Some(place @ Place::Event(_)) => self.shared(stored, place, second, of_now),
            Some(_) => {
                let (minute, mut parsed) = (second - second.rem_euclid(MINUTE), None);
                // Ages only grow: what is the same at both ends of a minute is so all through it. Empty if it is not.
                let steady = self.shared(stored, Place::Item, minute, || {
                    let object = parsed.insert(stored.object().map_err(stored_status)?);
                    let first = self.cells_at(object, minute)?;
                    Ok(if first == self.cells_at(object, minute + MINUTE - 1)? { first } else { Vec::new() })
                })?;
                if !steady.is_empty() {
                    return Ok(steady);
                }
                parsed.map_or_else(of_now, |object| self.cells_at(&object, second)).map(Bytes::from)
            }
        }
    }

    fn cells_at(&self, object: &Object, second: i64) -> Result<Vec<u8>, Status> {
        let now = Timestamp::from_second(second).map_err(Status::internal)?;
        let mut out = b"{\"cells\":".to_vec();
        push_json(&mut out, &self.row.cells(object, now));
        if let Some(condition) = (self.row.strategy.row_condition)(object) {
            out.extend(b",\"conditions\":");
            push_json(&mut out, &[condition]);
        }
        Ok(out)
    }
}
