//! The public items of `quorate-cel`.

use super::members;

const _: () = {
    use quorate_cel::{
        Bindings, CALL_COST_MAX, CONDITIONS_COST_MAX, CompileError, Decision, Environment, Error, Outcome, Pattern,
        Program, Question, REQUEST_COST_MAX, Search, Shape, Type, Value, Variables,
    };
};

members! {
    quorate_cel::Bindings<'_> {} [new with with_authorizer with_variables answer]
    quorate_cel::Decision { allowed reason error } []
    quorate_cel::Environment {} [new for_new_expressions variable authorizer mutations escaped_keys for_devices
        composition compose compile]
    quorate_cel::Outcome<'_> { value cost } []
    quorate_cel::Pattern { states } [parse check search weight]
    quorate_cel::Program {} [source result uses selects max_cost eval]
    quorate_cel::Question { service_account path verb group resource subresource namespace name field_selector
        label_selector } []
    quorate_cel::Search<'_> {} [finds_any]
    quorate_cel::Shape {} [of any bool int double string list map object optional at_most keys_at_most of_schema
        property element max_cardinality]
    quorate_cel::Type {} [list named]
    quorate_cel::Value<'_> {} [json object typed to_json misnamed_objects optional as_bool as_str type_name]
}
