//! Small grammars: what was read is printed as a text that is read as the same.

use std::fmt::{Debug, Display};

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use quorate_api::continuation::Token;
use quorate_api::quantity::Quantity;
use quorate_api::query::Query;
use quorate_api::resource::Verb;
use quorate_api::route::RequestInfo;
use quorate_api::selector::{FieldSelector, LabelSelector};
use quorate_api::time::{MicroTime, Time};

use crate::Input;

fn reprinted<T: Display, E: Debug>(text: &str, parse: fn(&str) -> Result<T, E>) -> Option<(T, T)> {
    let first = parse(text).ok()?;
    let again = parse(&first.to_string()).unwrap_or_else(|error| panic!("{text:?} printed as {first}: {error:?}"));
    Some((first, again))
}

fn comes_back<T: Display + Debug + PartialEq, E: Debug>(text: &str, parse: fn(&str) -> Result<T, E>) {
    if let Some((first, again)) = reprinted(text, parse) {
        assert_eq!(first, again, "{text:?}");
    }
}

pub fn selectors(input: &mut Input) {
    let text = input.text(&["a", "b.c/d", "1", "=", "!", ",", " in ", " notin ", "(", ")", "<", ">", " ", "\\"]);
    comes_back(&text, LabelSelector::parse);
    if let Some((first, again)) = reprinted(&text, FieldSelector::parse) {
        // Terms are sorted as they were spelled.
        assert_eq!(first.terms().len(), again.terms().len(), "{text:?}");
        assert!(first.terms().iter().all(|term| again.terms().contains(term)), "{text:?}");
    }
}

/// Quantities, with their arithmetic, and times.
pub fn scalars(input: &mut Input) {
    const AMOUNTS: [&str; 12] = ["0", "1", "999999999", "2147483647", ".", "-", "e", "E", "Ki", "Ei", "m", "n"];
    let texts = [input.text(&AMOUNTS), input.text(&AMOUNTS)];
    comes_back(&texts[0], Quantity::parse);
    if let [Ok(one), Ok(other)] = texts.map(|text| Quantity::parse(&text)) {
        assert_eq!(one.checked_add(&other), other.checked_add(&one));
        assert!(one > other || one.milli_value() <= other.milli_value(), "{one} {other}");
    }
    let time = *input.pick(&["0000-01-01T00:00:00Z", "0001-01-01T00:00:00.000000+01:00", "9999-12-30T21:59:59-01:00"]);
    let time = String::from_utf8_lossy(&input.damaged(time.into(), &["0", "9", "60", "+23:59", "."])).into_owned();
    comes_back(&time, Time::parse);
    comes_back(&time, MicroTime::parse);
}

pub fn continue_token(input: &mut Input) {
    let json = input.damaged(
        br#"{"v":"meta.k8s.io/v1","rv":7,"start":"a/b"}"#.into(),
        &["-1", "0", "9999999999", "../", "\\u0000"],
    );
    let text = input.damaged(URL_SAFE_NO_PAD.encode(json).into(), &["="]);
    match Token::decode(&String::from_utf8_lossy(&text)) {
        Ok(token) => assert_eq!(Token::decode(&token.encode()), Ok(token)),
        Err(status) => assert_eq!(status.code, 400),
    }
}

/// What is authorized as a read was asked for by a method that reads, and any text passes through an escape unchanged.
pub fn url(input: &mut Input) {
    let method = *input.pick(&["GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "TRACE"]);
    let path = input.text(&["/api/v1", "/apis", "/watch", "/namespaces", "/pods", "/status", "/", "..", "%2F", "%"]);
    let query = Query::parse(&input.text(&["watch", "limit", "=", "&", "+", "%", "false", "9999999999"]));
    assert!(query.integer("limit").err().is_none_or(|status| status.code == 400));
    let info = RequestInfo::parse(&method, &path, &query);
    if let Some(verb) = info.action.verb() {
        assert_eq!(matches!(verb, Verb::Get | Verb::List | Verb::Watch), matches!(method, "GET" | "HEAD"));
        assert!(info.is_resource && (info.name.is_empty() || !matches!(verb, Verb::List | Verb::DeleteCollection)));
    }
    let escaped: String = path.bytes().map(|byte| format!("%{byte:02x}")).collect();
    assert_eq!(Query::parse(&format!("a={escaped}&a=b")).get("a"), path);
}
