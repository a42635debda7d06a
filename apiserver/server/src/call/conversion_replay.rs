//! Ownership is a pure function, but wants objects in the versions of their managers, which only a webhook may know. So it
//! runs until it misses a conversion; that one is fetched, and it runs again.

use parking_lot::Mutex;
use quorate_api::object::Object;
use quorate_api::status::Status;
use quorate_apiserver_registry::custom::Custom;
use serde_json::{Map, Value};

use crate::call::Call;

/// An apply takes up to five for each other version that has a manager.
const MAX_CONVERSIONS: usize = 48;

type Fields = Map<String, Value>;

/// The conversions of one request.
#[derive(Debug, Default)]
pub(crate) struct Conversions(Mutex<Known>);

#[derive(Debug, Default)]
struct Known {
    /// Each with its result.
    fetched: Vec<(Fields, Object)>,
    /// With the version wanted. Only the first counts: later ones follow from a wrong answer.
    missed: Option<(Fields, String)>,
}

impl Conversions {
    pub(crate) fn get(&self, custom: &Custom, object: &Fields, to: &str) -> Option<Fields> {
        // What has no metadata is the empty object that a create begins with.
        if !custom.has_webhook() || !object.contains_key("metadata") {
            let mut renamed = object.clone();
            renamed.insert("apiVersion".to_owned(), to.into());
            return Some(renamed);
        }
        let mut known = self.0.lock();
        if let Some((_, result)) =
            known.fetched.iter().find(|(from, result)| result.api_version() == to && from == object)
        {
            return Some(result.as_map().clone());
        }
        known.missed.get_or_insert_with(|| (object.clone(), to.to_owned()));
        None
    }
}

/// What `make` makes when it has all the conversions that it asks `call` for.
pub(crate) async fn replayed(
    custom: &Custom,
    call: &Call,
    make: &(dyn Fn() -> Result<Object, Status> + Sync),
) -> Result<Object, Status> {
    *call.conversions.0.lock() = Known::default();
    for _round in 0..=MAX_CONVERSIONS {
        let made = make();
        let missed = call.conversions.0.lock().missed.take();
        let Some((from, to)) = missed else { return made };
        let object = Object::from_map(from.clone()).map_err(|error| Status::bad_request(error.to_string()))?;
        let result = custom.convert(call.server.converter(), vec![object], &to).await?.pop().unwrap_or_default();
        call.conversions.0.lock().fetched.push((from, result));
    }
    Err(Status::internal(format!("the managers of the object need more than {MAX_CONVERSIONS} conversions")))
}
