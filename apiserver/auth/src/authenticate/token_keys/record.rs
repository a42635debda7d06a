//! The store's record of token keys. It holds only their ids, so it can revoke trust but never grant it.
//!
//! A key is retired for good once a majority of the members has dropped it. One misconfigured member therefore ends no token.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quorate_api::status::Status;
use quorate_apiserver_storage::{Storage, key, read_status};
use quorate_raft_store::{Compare, Consistency, Numbering, Op, Revision, Transaction, WatchRange};
use serde::{Deserialize, Serialize};

/// A member's keys, as of its last start.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Declaration {
    pub(super) signing: String,
    /// Every key that it has signed with, in the order of their first use.
    pub(super) signed: Vec<String>,
    pub(super) dropped: BTreeSet<String>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Record {
    /// It only grows.
    pub(super) retired: BTreeSet<String>,
    /// The key that a majority signs with.
    pub(super) signing: Option<String>,
    members: BTreeMap<String, Declaration>,
}

/// The record as a quorum has confirmed it.
pub(super) struct Stored {
    pub(super) record: Record,
    /// Absent if there is no record.
    written_at: Option<Revision>,
    read_at: Revision,
}

impl Record {
    pub(super) async fn read(storage: &Storage) -> Result<Stored, Status> {
        let found = storage.store().get(record_key(), Consistency::Linearizable).await;
        let (found, read_at) = found.map_err(read_status)?;

        let record = found.as_ref().map(|found| serde_json::from_slice(&found.value)).transpose();
        let record =
            record.map_err(|error| Status::internal(format!("the record of token keys is damaged: {error}")))?;
        Ok(Stored { record: record.unwrap_or_default(), written_at: found.map(|found| found.mod_revision), read_at })
    }

    pub(super) fn of(&self, member: &str) -> Option<&Declaration> {
        self.members.get(member)
    }

    /// The record after a declaration by the member `name`. `members` are all that serve the API, also those that are down.
    pub(super) fn with(&self, name: &str, declaration: &Declaration, members: &BTreeSet<&str>) -> Self {
        let mut declared = self.members.clone();
        declared.retain(|member, _| members.contains(member.as_str()));
        declared.insert(name.to_owned(), declaration.clone());

        let total = members.len() + usize::from(!members.contains(name));
        let by_majority =
            |holds: &dyn Fn(&Declaration) -> bool| declared.values().filter(|one| holds(one)).count() * 2 > total;

        let dropped = declared.values().flat_map(|one| &one.dropped);
        let newly_retired = dropped.filter(|id| by_majority(&|one| one.dropped.contains(*id)));
        let retired = self.retired.iter().chain(newly_retired).cloned().collect();
        let signing =
            declared.values().map(|one| &one.signing).find(|id| by_majority(&|one| one.signing == **id)).cloned();

        Self { retired, signing, members: declared }
    }
}

impl Stored {
    pub(super) fn exists(&self) -> bool {
        self.written_at.is_some()
    }

    /// Writes nothing if another member has changed the record meanwhile. Either way, the caller reads it again.
    pub(super) async fn replace(&self, storage: &Storage, record: &Record) -> Result<(), Status> {
        let key = record_key();
        let unchanged = match self.written_at {
            Some(revision) => Compare::ModRevision { key: key.clone(), revision },
            None => Compare::Absent { key: key.clone() },
        };

        let value = serde_json::to_vec(record).map_err(Status::internal)?.into();
        let then = vec![Op::Put { key, value, ttl: None }];
        storage.commit(Transaction { compares: vec![unchanged], then, numbering: Numbering::PerObject }).await.map(drop)
    }

    pub(super) async fn changed(&self, storage: &Storage) -> Result<(), Status> {
        let mut watcher = storage.watch(WatchRange::key(record_key()), self.read_at)?;
        watcher.next().await.map(drop).map_err(|end| Status::service_unavailable(end.to_string()))
    }
}

fn record_key() -> Bytes {
    key::internal("pki", "token-keys")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn declare(record: &Record, name: &str, signing: &str, dropped: &[&str], members: &[&str]) -> Record {
        let dropped = dropped.iter().map(|id| (*id).to_owned()).collect();
        let declaration = Declaration { signing: signing.to_owned(), signed: Vec::new(), dropped };
        record.with(name, &declaration, &members.iter().copied().collect())
    }

    fn verdict(record: &Record) -> (Vec<&str>, Option<&str>) {
        (record.retired.iter().map(String::as_str).collect(), record.signing.as_deref())
    }

    #[test]
    fn the_stored_form_stays_readable() {
        let stored = r#"{"retired":["old"],"signing":"new","members":{"a":{"signing":"new","signed":["old","new"],"dropped":["old"]}}}"#;
        let record: Record = serde_json::from_str(stored).unwrap();

        assert_eq!(verdict(&record), (vec!["old"], Some("new")));
        assert_eq!(serde_json::to_string(&record).unwrap(), stored);
    }

    #[test]
    fn one_member_of_three_retires_nothing_and_can_go_back() {
        let all = ["a", "b", "c"];
        let record = declare(&Record::default(), "a", "new", &["old"], &all);
        assert_eq!(verdict(&record), (vec![], None));

        let record = declare(&record, "a", "old", &[], &all);
        let record = declare(&record, "b", "new", &["old"], &all);
        assert_eq!(verdict(&record), (vec![], None));
    }

    #[test]
    fn a_retired_key_outlasts_the_members_that_retired_it() {
        let record = declare(&Record::default(), "a", "new", &["old"], &["a", "b", "c"]);
        let record = declare(&record, "b", "new", &["old"], &["a", "b", "c"]);
        assert_eq!(verdict(&record), (vec!["old"], Some("new")));

        let record = declare(&record, "d", "old", &[], &["d", "e", "f"]);
        assert_eq!(verdict(&record), (vec!["old"], None));
        assert_eq!(record.members.keys().collect::<Vec<_>>(), ["d"]);
    }
}
