//! Holds allocations and store reads to `budgets.tsv`, so that no change makes requests dearer unseen.

use crate::operations;

const BUDGETS: &str = include_str!("../budgets.tsv");
/// A budget that is further above its count would let a later change through.
const MAX_SLACK: f64 = 1.1;

#[test]
#[cfg_attr(not(debug_assertions), ignore = "the budgets are those of the dev profile")]
fn allocations_and_reads_stay_within_their_budgets() {
    let costs = operations::measure_all().unwrap();
    let rows = BUDGETS.lines().filter(|line| !line.starts_with('#')).skip(1);
    let rows: Vec<Vec<&str>> = rows.map(|line| line.split('\t').collect()).collect();
    assert!(costs.iter().map(|cost| cost.operation).eq(rows.iter().map(|row| row[0])), "{costs:#?}");

    let mut findings = Vec::new();
    for (cost, row) in costs.iter().zip(rows) {
        for (what, total, budget) in [("allocations", cost.allocations, row[1]), ("reads", cost.reads, row[2])] {
            let count = f64::from(u32::try_from(total).unwrap()) / f64::from(u32::try_from(cost.repetitions).unwrap());
            let budget: f64 = budget.parse().unwrap();
            if count > budget || budget > count * MAX_SLACK + 0.1 {
                let side = if count > budget { "above" } else { "far below" };
                findings.push(format!("{}: {count:.2} {what}, {side} the budget of {budget}", cost.operation));
            }
        }
    }

    assert!(
        findings.is_empty(),
        "{findings:#?}\n`make cost` shows where the work is. If the change is meant, set the budget in bench/cost/budgets.tsv."
    );
}
