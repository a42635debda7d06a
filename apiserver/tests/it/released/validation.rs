//! The public items of `quorate-validation`.

use super::members;

const _: () = {
    use quorate_validation::{Findings, Stopwatch, Validator, Write, printed};
};
const _: () = {
    use quorate_validation::address::{is_mapped, sloppy_cidr, sloppy_ip, unpadded};
};
const _: () = {
    use quorate_validation::definition::{check, excess};
};
const _: () = {
    use quorate_validation::field_path::{Notation, resolve};
};
const _: () = {
    use quorate_validation::format::is_known;
};
const _: () = {
    use quorate_validation::json_path::JsonPath;
};
const _: () = {
    use quorate_validation::pattern::PatternCheck;
};

members! {
    quorate_validation::Findings { errors warnings rules_time ratcheting_time } []
    quorate_validation::Validator {} [new timed has_rules validate validate_briefly]
    quorate_validation::Write<'_> { new old only_status } []
    quorate_validation::json_path::JsonPath {} [parse first]
    quorate_validation::pattern::PatternCheck<'_> {} [fault]
}
