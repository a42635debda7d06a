//! After the faults: every member serves again soon, and all hold the same.

use crate::history::{Call, Consistency, Fault, History, Operation, Outcome};

use super::{Promise, Report};

pub(super) fn check(history: &History, report: &mut Report) {
    for pair in history.endings.windows(2) {
        if (pair[0].revision, pair[0].hash) != (pair[1].revision, pair[1].hash) {
            report.add(Promise::SameState, format!("{:?} and {:?}", pair[0], pair[1]));
        }
    }
    let calm = history.faults.iter().map(|Fault { end, .. }| *end).max().unwrap_or_default();
    let limit = calm + history.demands.recovery;
    for member in &history.members {
        let serves = |judge: fn(&Operation) -> bool| {
            let mut after = history.operations.iter().filter(|operation| operation.invoked >= calm);
            after.any(|operation| operation.member == *member && operation.returned <= limit && judge(operation))
        };
        for (what, served) in [("write", serves(is_write)), ("linearizable read", serves(is_read))] {
            if !served {
                let text = format!("{member} served no {what} from {calm:?}, the last fault's end, to {limit:?}");
                report.add(Promise::Recovery, text);
            }
        }
    }
}

fn is_write(operation: &Operation) -> bool {
    matches!(operation.outcome, Outcome::Committed { .. })
}

fn is_read(operation: &Operation) -> bool {
    let linearizable = matches!(operation.call, Call::Range { consistency: Consistency::Linearizable, .. });
    linearizable && matches!(operation.outcome, Outcome::Found { .. })
}
