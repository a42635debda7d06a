//! What a program written against 4ed1652 can name. The test is that these files compile; do not edit them to make it so.
//!
//! Generic types and methods are named by path only. `tests/lint/public_api.py` checks the signatures.
#![expect(unused_imports, deprecated, reason = "items are only named")]

mod apiserver;
mod cel;
mod lab;
mod raft_store;
mod validation;

use futures::future::BoxFuture;
use quorate_api::object::Object;
use quorate_api::status::Status;
use quorate_apiserver::Server;
use quorate_apiserver::admission::{Admission, AdmissionRequest};

/// `TYPE { fields } [methods and constants]`.
macro_rules! members {
    ($($type:ty { $($field:ident)* } [$($item:ident)*])*) => {
        $(const _: fn(&$type) = |_value| {
            $(let _named = &_value.$field;)*
            $(let _named = &<$type>::$item;)*
        };)*
    };
}
use members;

type Verdict<'a> = BoxFuture<'a, Result<(), Status>>;

const _: for<'a> fn(&'a AdmissionRequest<'a>) -> &'a Server = |request| &request.call.server;
const _: for<'a> fn(&'a Admission, &'a AdmissionRequest<'a>, Option<&'a Object>) -> Verdict<'a> = Admission::validate;
