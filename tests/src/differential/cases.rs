//! The requests, in the order in which they are sent: later ones find what earlier ones made. None of them carries what
//! a server chose (a uid, a revision), so that both servers get the same bytes.

mod apply;
mod bodies;
mod create;
mod delete;
mod discovery;
mod forms;
mod identity;
mod patch;
mod read;
mod subresource;
mod unreadable;
mod update;

use super::case::{Case, TABLE, Who};

const CONFIG_MAPS: &str = "/api/v1/namespaces/diff/configmaps";
const PODS: &str = "/api/v1/namespaces/diff/pods";
const SERVICES: &str = "/api/v1/namespaces/diff/services";
const DEPLOYMENTS: &str = "/apis/apps/v1/namespaces/diff/deployments";

pub(super) fn all() -> Vec<Case> {
    let groups = [
        create::objects(),
        create::documents(),
        create::fields(),
        create::invalid(),
        unreadable::cases(),
        read::gets(),
        read::lists(),
        read::watches(),
        update::cases(),
        patch::cases(),
        patch::fixed(),
        apply::cases(),
        subresource::cases(),
        forms::cases(),
        identity::access(),
        identity::reviews(),
        discovery::cases(),
        delete::cases(),
    ];
    groups.concat()
}
