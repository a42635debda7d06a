//! What a PriorityLevelConfiguration must keep to.

use quorate_api::field::FieldError;
use quorate_api::object::Object;

use crate::flow_control::defaults::{self, EXEMPT};
use crate::rules::{At, Errors};

/// It carries a zero through upstream's conversions, and must not come from outside.
const RESERVED_ANNOTATION: &str = "flowcontrol.k8s.io/v1beta3-preserve-zero-concurrency-shares";
const MAX_QUEUES: i64 = 10_000_000;
/// Upstream deals a hand of queues from so many bits of a hash.
const HASH_BITS: u32 = 60;
const NEGATIVE: &str = "must be a non-negative integer";
const NOT_POSITIVE: &str = "must be positive";

pub(super) fn validate(level: &Object) -> Vec<FieldError> {
    // What upstream declares by tags on its types is told after all else, without a detail.
    let (mut errors, mut declared) = (Errors::default(), Errors::default());
    let annotations = At::top(level, "metadata").field("annotations");
    if annotations.key(RESERVED_ANNOTATION).is_set() {
        errors.forbidden(&annotations, format!("annotation '{RESERVED_ANNOTATION}' is forbidden"));
    }
    let spec = At::top(level, "spec");
    let [kind, limited, exempt] = ["type", "limited", "exempt"].map(|name| spec.field(name));
    if (level.name() == EXEMPT) != (kind.text() == "Exempt") {
        errors.invalid_value(&kind, kind.text(), "must be 'Exempt' if and only if `name` is 'exempt'");
    }
    if kind.text() != "Exempt" && exempt.is_set() {
        declared.forbidden(&exempt, "");
    }
    member_of_union(&kind, "Limited", &limited, &mut declared);
    let response = limited.field("limitResponse");
    if limited.is_set() {
        member_of_union(&response.field("type"), "Queue", &response.field("queuing"), &mut declared);
    }
    match kind.text() {
        "Exempt" => share(&exempt, &mut errors),
        "Limited" => share(&limited, &mut errors),
        "" => {}
        _ => errors.not_supported(&kind, &["Exempt", "Limited"]),
    }
    if let Some(fixed) = super::fixed_spec(level, defaults::levels()) {
        let except = if level.name() == EXEMPT { " except the 'spec.exempt' field" } else { "" };
        let differs = kind.value() != fixed.get("type") || limited.value() != fixed.get("limited");
        if differs || (level.name() != EXEMPT && exempt.is_set()) {
            errors.invalid_as(
                &spec,
                "flowcontrol.PriorityLevelConfigurationSpec",
                format!("spec of '{}'{except} must equal the fixed value", level.name()),
            );
        }
    }
    errors.extend(declared.into_vec());
    errors.into_vec()
}

/// `member` is set exactly if `kind` is `own`, and there is a kind.
fn member_of_union(kind: &At<'_>, own: &str, member: &At<'_>, errors: &mut Errors) {
    match (kind.text() == own, member.is_set()) {
        (true, false) => errors.required(member, ""),
        (false, true) => errors.forbidden(member, ""),
        _ => {}
    }
    errors.need(kind);
}

fn share(share: &At<'_>, errors: &mut Errors) {
    let [shares, response, borrowing] =
        ["nominalConcurrencyShares", "limitResponse", "borrowingLimitPercent"].map(|name| share.field(name));
    if shares.number() < 0 {
        errors.invalid(&shares, NEGATIVE);
    }
    match response.field("type").text() {
        "Queue" if response.field("queuing").is_set() => queuing(&response.field("queuing"), errors),
        "Queue" | "Reject" | "" => {}
        _ => errors.not_supported(&response.field("type"), &["Queue", "Reject"]),
    }
    errors.within(&share.field("lendablePercent"), 0, 100);
    if borrowing.number() < 0 {
        errors.invalid(&borrowing, format!("if specified, {NEGATIVE}"));
    }
}

fn queuing(queuing: &At<'_>, errors: &mut Errors) {
    let [length, queues, hand] = ["queueLengthLimit", "queues", "handSize"].map(|name| queuing.field(name));
    let (deck, size) = (queues.number(), hand.number());
    for number in [&length, &queues].into_iter().filter(|number| number.number() <= 0) {
        errors.invalid(number, NOT_POSITIVE);
    }
    if deck > MAX_QUEUES {
        errors.invalid(&queues, format!("must not be greater than {MAX_QUEUES}"));
    }
    let hands = u32::try_from(size).ok().and_then(|size| deck.checked_pow(size));
    if size <= 0 {
        errors.invalid(&hand, NOT_POSITIVE);
    } else if size > deck {
        errors.invalid(&hand, format!("should not be greater than queues ({deck})"));
    } else if hands.is_none_or(|hands| hands > 1 << HASH_BITS) {
        let what = format!("required entropy bits of deckSize {deck} and handSize {size}");
        errors.invalid(&hand, format!("{what} should not be greater than {HASH_BITS}"));
    }
}
