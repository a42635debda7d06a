//! Reads, writes and compare-and-swaps of ConfigMaps, by one client at each member.

use std::time::Duration;

use futures::future::join_all;
use http::{Method, StatusCode};
use quorate_env::Random;
use serde_json::{Value, json};

use super::{NAMESPACE, Users};
use crate::history::{Operation, Outcome};
use crate::object::{resource_version, text};
use crate::plan::{ACTIVE, pick, up_to};
use crate::user::User;

pub(super) const NAMES: [&str; 2] = ["x", "y"];
const PAUSE_MAX: Duration = Duration::from_millis(1500);

pub(super) async fn run(users: &Users<'_>, random: &Random) {
    join_all(users.pinned.iter().enumerate().map(|(number, user)| client(users, number, user, random))).await;
}

async fn client(users: &Users<'_>, number: usize, user: &User, random: &Random) {
    let (clock, recorder) = (&users.context.clock, &users.context.recorder);
    let (deadline, mut name, mut seen) = (clock.now() + ACTIVE, NAMES[0], None);
    while clock.now() < deadline {
        clock.sleep(up_to(random, PAUSE_MAX)).await;
        // A write right after a read is conditional on it, half of the time.
        let precondition: Option<u64> = seen.take().filter(|_| random.below(2) == 0);
        if precondition.is_none() {
            name = *pick(random, &NAMES);
        }
        let (path, invoked) = (format!("/api/v1/namespaces/{NAMESPACE}/configmaps/{name}"), recorder.now());
        let writes = (precondition.is_some() || random.below(4) == 0).then(|| format!("{number}@{invoked:?}"));
        let answer = match &writes {
            None => user.send(Method::GET, &path, &Value::Null).await,
            Some(value) => {
                let mut patch = json!({"data": {"value": value}});
                if let Some(revision) = precondition {
                    patch["metadata"] = json!({"resourceVersion": revision.to_string()});
                }
                user.send(Method::PATCH, &path, &patch).await
            }
        };
        let outcome = match answer {
            Some((StatusCode::OK, object)) => {
                let revision = resource_version(&object);
                seen = writes.is_none().then_some(revision);
                Outcome::Answered { revision, value: text(&object["data"]["value"]).to_owned() }
            }
            Some((StatusCode::CONFLICT, _)) => Outcome::Conflict,
            Some(_) | None => Outcome::Unknown,
        };
        let operation = Operation {
            key: format!("{NAMESPACE}/{name}"),
            invoked,
            returned: recorder.now(),
            writes,
            precondition,
            outcome,
        };
        recorder.cluster(users.cluster.name).operations.push(operation);
    }
}
