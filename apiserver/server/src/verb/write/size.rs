//! An object is held to the limit of a request also after defaulting, patching and admission.
//!
//! One that is larger already, or that its status has made so, must never be stuck: it takes status updates, edits that do not
//! enlarge it, and what controllers add on its way to a node or to deletion.

use std::io;

use quorate_api::codec::MAX_BODY_BYTES;
use quorate_api::object::Object;
use quorate_api::status::Status;

use super::{Part, Writer};
use crate::memory::weight;

/// JSON is at most so many times the weight of its tree: `\u0001` is one byte there.
const ESCAPE_RATIO: usize = 6;
/// What a controller may add to an object beyond the limit, such as a finalizer or an annotation.
const BOOKKEEPING_BYTES: usize = 4 << 10;
/// What an entry for a new manager may add to the weight of an object that is too heavy.
const MANAGER_WEIGHT: usize = 64 << 10;

impl Writer<'_> {
    /// Charges what `new` has grown to, and refuses it if it is beyond a limit.
    pub(super) fn check_size(&self, part: Part, new: &Object, old: Option<&Object>) -> Result<(), Status> {
        let memory = &self.call.memory;
        // A refusal compares with the old object, whose managers may have the other form.
        let estimate = weight::estimate(new);
        let tree = if estimate > memory.largest_tree() { weight::of_object(new) } else { estimate };

        let is_bookkeeping = old.is_some() && self.is_bookkeeping();
        if tree > MAX_BODY_BYTES / ESCAPE_RATIO {
            let measure = if matches!(part, Part::Status) { status_bytes } else { object_bytes };
            let before = old.map_or(0, measure).max(if is_bookkeeping { MAX_BODY_BYTES } else { 0 });
            let (bytes, slack) = (measure(new), if is_bookkeeping { BOOKKEEPING_BYTES } else { 0 });
            if bytes > MAX_BODY_BYTES.max(before + slack) {
                return Err(Status::too_large(&format!(
                    "with its defaults and what admission adds the object has {bytes} bytes, the limit is \
                     {MAX_BODY_BYTES}; make it smaller"
                )));
            }
        }
        let was_as_heavy = |old: &Object| {
            let before = weight::of_object(old);
            (before > memory.largest_tree() || matches!(part, Part::Status)) && tree <= before + MANAGER_WEIGHT
        };
        let is_exempt = || is_bookkeeping || memory.is_administrator() || old.is_some_and(was_as_heavy);
        if tree > memory.largest_tree() && !is_exempt() {
            return Err(memory.too_heavy(tree));
        }
        memory.grown(tree)
    }

    /// Writes that users cannot repeat in order to enlarge an object step by step.
    fn is_bookkeeping(&self) -> bool {
        self.call.memory.is_system() || matches!(self.subresource, "binding" | "scale")
    }
}

/// Managers do not count: the server adds them, and drops them where the store has no room for them.
fn object_bytes(object: &Object) -> usize {
    let managers =
        object.get("/metadata/managedFields").map_or(0, |managers| json_bytes(managers) + r#""managedFields":,"#.len());
    json_bytes(object.as_map()).saturating_sub(managers)
}

fn status_bytes(object: &Object) -> usize {
    let notes = ["/status", "/metadata/labels", "/metadata/annotations", "/metadata/finalizers"];
    notes.iter().filter_map(|pointer| object.get(pointer)).map(json_bytes).sum()
}

fn json_bytes(value: &impl serde::Serialize) -> usize {
    struct Count(usize);

    impl io::Write for Count {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0 += bytes.len();
            Ok(bytes.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    let mut count = Count(0);
    serde_json::to_writer(&mut count, value).map_or(usize::MAX / 2, |()| count.0)
}
