//! The state behind etcd's API: its keys, records, users and alarms. `crate::etcd` is the gRPC front end.

pub(crate) mod access;
pub(crate) mod alarms;
pub(crate) mod check;
pub(crate) mod keys;
pub(crate) mod range;
pub(crate) mod records;
pub(crate) mod status;
