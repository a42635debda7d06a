use serde_json::Value;

use super::*;
use crate::spec;
use crate::trace::{Checkpoint, ObjectName, State, Write};
use crate::verdict::Skipped;

const SCENARIO: &str = "operator: {command: [./manager]}
steps:
- apply: a.yaml
- expect: db/a
- patch: db/a
  with:
    data: {number: 1, text: '1', none: null, odd: 'a, b: #c'}
- run: |
    echo \"one\"
    echo two
";

fn state_of(objects: Vec<Value>) -> State {
    State { objects: [("secrets".to_owned(), objects)].into(), ..State::default() }
}

fn state(names: &str) -> State {
    state_of(names.split_whitespace().map(|name| json!({"metadata": {"name": name, "uid": name}})).collect())
}

fn titles([first, second, faulted]: &[State; 3], ignored: &[String]) -> String {
    compare::differences([first, second], faulted, ignored)
        .into_iter()
        .map(|it| it.title)
        .collect::<Vec<_>>()
        .join(", ")
}

#[test]
fn objects_are_compared_by_their_stable_names() {
    for (runs, expected) in [
        (["a b", "a b", "a c"], "missing secrets/b, leaked secrets/c"),
        (["a b", "a", "a"], ""),
        (["key-x1", "key-x2", "key-y3"], ""),
        (["key-x1-a", "key-x2-a", "key-y3-a"], ""),
        (["x1", "x2", "y3"], ""),
        (["key-x1", "key-x2", "key-x3 key-x4"], "doubled secrets/key-*"),
        (["key-x1", "key-x2", "other"], "missing secrets/key-*, leaked secrets/other"),
    ] {
        assert_eq!(titles(&runs.map(state), &[]), expected, "{runs:?}");
        assert_eq!(titles(&runs.map(state), &["secrets".to_owned()]), "");
    }
}

#[test]
fn an_object_that_was_deleted_and_created_again_is_reported() {
    let mut runs = ["a"; 3].map(state);
    let name = ObjectName { resource: "secrets".to_owned(), namespace: String::new(), name: "a".to_owned() };
    runs[2].deleted.insert("old".to_owned(), name);

    assert_eq!(titles(&runs, &[]), "wrongly deleted secrets/a");
}

#[test]
fn of_a_resource_that_clean_runs_never_used_only_the_operators_objects_count() {
    let mut runs = [State::default(), State::default(), state("a b")];
    let name = ObjectName { resource: "secrets".to_owned(), namespace: String::new(), name: "b".to_owned() };
    runs[2].created.insert("b".to_owned(), name);

    assert_eq!(titles(&runs, &[]), "leaked secrets/b");
}

#[test]
fn fields_are_compared_unless_they_vary_or_are_ignored() {
    let runs = [(1, 1), (1, 2), (2, 3)].map(|(size, random)| {
        let time = format!("2020-01-0{size}T00:00:00Z");
        let status = json!({"at": time, "ip": format!("10.0.0.{size}"), "random": random, "size": size});
        state_of(vec![json!({"metadata": {"name": "a", "generation": size}, "status": status})])
    });

    let expected = compare::Difference {
        title: "changed secrets/a".to_owned(),
        detail: ".status.size is 2, expected 1".to_owned(),
        expectation: r#"expect: "secrets/a", has: {"status":{"size":1}}"#.to_owned(),
    };
    assert_eq!(compare::differences([&runs[0], &runs[1]], &runs[2], &[]), [expected]);
    assert_eq!(titles(&runs, &["secrets:status.size".to_owned()]), "");
}

#[test]
fn items_that_a_fault_adds_to_a_list_are_reported() {
    let with = |finalizers: Value| state_of(vec![json!({"metadata": {"name": "a", "finalizers": finalizers}})]);

    for (lists, expected) in [
        ([json!(["x"]), json!(["x"]), json!(["x", "x"])], ".metadata.finalizers has 2 items, expected 1"),
        ([json!([]), json!([]), json!(["x"])], ".metadata.finalizers has 1 items, expected 0"),
        ([json!(["x"]), json!(["x", "y"]), json!(["x", "y", "z"])], ""),
    ] {
        let runs = lists.map(with);
        let found = compare::differences([&runs[0], &runs[1]], &runs[2], &[]);

        assert_eq!(found.into_iter().map(|it| it.detail).collect::<String>(), expected);
        assert_eq!(titles(&runs, &["secrets:metadata.finalizers".to_owned()]), "");
    }
}

#[test]
fn every_trial_is_a_scenario_with_the_users_steps() {
    let scenario = spec::read(SCENARIO, "test").unwrap();
    let tasks = explorable(&scenario, SCENARIO).unwrap();
    let write = Write { verb: "update".to_owned(), resource: "jobs.batch".to_owned() };

    let mut kinds = BTreeSet::new();
    for trial in trial::candidates(&tasks, &[vec![write.clone()], vec![], vec![write], vec![]], Duration::from_secs(2))
    {
        let (text, positions) = trial.render(&[], &tasks);
        let read = spec::read(&text, "test").unwrap();

        let found: Vec<_> = read.tasks().into_iter().map(|task| (positions[&task.line], &task.work)).collect();
        let expected: Vec<_> = trial.steps.iter().map(|step| (Position::Step(*step), &tasks[*step].work)).collect();
        assert_eq!(found, expected, "{text}");

        let kind = trial.faults[0].0.kind;
        assert!(!(kind.stalls() && trial.faulted_steps().contains(&1)), "an expectation is stalled: {text}");
        let withholds_from_the_command = kind.stalls() && trial.faulted_steps().contains(&3);
        assert!(!withholds_from_the_command, "{text}");
        kinds.insert(kind);
    }

    assert_eq!(kinds, BTreeSet::from(ApiFaultKind::ALL));
}

#[test]
fn bad_input_is_refused_with_its_line() {
    for (rest, beginning) in [
        ("- wait: 1s", "explore adds the faults itself"),
        ("load: [apiWrites: failover]", "explore checks objects and steps only"),
        ("faults: [wait: 1s]", "`steps` and `faults` are two names"),
        ("setup: [wait: 1s]", "`setup` takes only"),
        ("- {kill: leader, for: 1s}", "this needs real machines"),
        ("- expect: pods/app=web", "invalid objects"),
        ("- {expect: pods, count: 0, has: {a: b}}", "with `count: 0`"),
        ("- {expect: pods, has: {}}", "no field is named"),
        ("- patch: db/a", "patch needs `with`"),
        ("- run: []", "the command is empty"),
        ("- loseReply: {}", "loseReply needs `during`"),
        ("- {loseReply: {atWrite: 0}, during: [wait: 1s]}", "invalid number"),
        ("- {loseReply: {watches: pods}, during: [wait: 1s]}", "unknown key \"watches\""),
        ("- {relist: {}, during: [{conflict: {}, during: [wait: 1s]}]}", "one API fault is active at a time"),
    ] {
        let text = format!("{SCENARIO}{rest}");
        let problem = spec::read(&text, "test").and_then(|it| explorable(&it, &text).map(drop)).unwrap_err();

        assert!(problem.line == 11 && problem.message.starts_with(beginning), "{rest}: {problem:?}");
    }
}

#[test]
fn parts_share_all_trials_and_only_the_whole_passes() {
    let scenario = spec::read(SCENARIO, "test").unwrap();
    let tasks = explorable(&scenario, SCENARIO).unwrap();
    let write = Write { verb: "update".to_owned(), resource: "jobs.batch".to_owned() };
    let trials = trial::candidates(&tasks, &vec![vec![write; 2]; 4], Duration::from_secs(2));
    assert_eq!(trials.iter().map(Trial::name).collect::<BTreeSet<_>>().len(), trials.len());

    let parts = ["1/2", "2/2", "1/1"].map(|part| part.parse::<Part>().unwrap());
    assert!(trials.iter().all(|trial| parts[0].has(trial) != parts[1].has(trial)));
    assert!(["0/2", "3/2", "2", "1/0"].iter().all(|part| part.parse::<Part>().is_err()));

    let incomplete = (false, Some(Skipped::Incomplete));
    for (ran, part, took_effect, expected) in [
        (parts[0], parts[0], true, incomplete),
        (parts[0], parts[2], true, incomplete),
        (parts[2], parts[2], true, (true, None)),
        (parts[0], parts[0], false, (false, None)),
        (parts[0], parts[2], false, (false, None)),
    ] {
        let trials_run = trials.iter().filter(|trial| ran.has(trial)).map(|trial| (trial.name(), took_effect));
        let results = journal::Results { trials: trials_run.collect(), ..journal::Results::default() };
        let verdict = coverage::verdict(&trials, part, &results);
        assert_eq!((verdict.passed, verdict.skipped), expected, "{}", verdict.detail);
    }

    let before_any_trial = coverage::verdict(&trials, parts[2], &journal::Results::default());
    assert_eq!((before_any_trial.passed, before_any_trial.skipped), incomplete);
}

#[test]
fn trials_share_a_run_without_losing_a_comparison() {
    let scenario = spec::read(SCENARIO, "test").unwrap();
    let tasks = explorable(&scenario, SCENARIO).unwrap();
    let write = Write { verb: "update".to_owned(), resource: "jobs.batch".to_owned() };
    let trials = trial::candidates(&tasks, &vec![vec![write; 2]; 4], Duration::from_secs(2));
    let stages = trial::stages(&tasks);

    let compared = |trial: &Trial| {
        let mut positions = Vec::new();
        for step in &trial.steps {
            positions.push(Position::Step(*step));
            let last =
                trial.fault_during(*step).and_then(|(_, window)| trial.steps.iter().rfind(|it| window.contains(it)));
            positions.extend((last == Some(step)).then_some(Position::Fault));
        }

        let checkpoints = positions.into_iter().map(|it| (it, Checkpoint::default())).collect();
        let run = Run { checkpoints, took_effect: true };
        let steps = search::comparable(trial, &run).into_iter().map(|(step, _)| step);
        steps.filter(|step| stages.iter().any(|it| it.end() == step)).collect::<BTreeSet<_>>()
    };

    let chains = chain::chains(&Vec::from_iter(&trials), &stages);
    assert_eq!(chains.concat().len(), trials.len());
    assert!(chains.len() < trials.len() * 2 / 3, "{} runs for {} trials", chains.len(), trials.len());
    for chain in &chains {
        let shared = chain::joined(chain);
        let text = shared.render(&[], &tasks).0;
        spec::read(&text, "test").unwrap();

        assert_eq!(text.matches("during:").count(), chain.len(), "{text}");
        assert!(chain.iter().all(|trial| compared(trial).is_subset(&compared(&shared))), "{text}");

        let kinds = Vec::from_iter(shared.faults.iter().map(|(fault, _)| fault.kind));
        let before_last = kinds.strip_suffix(&[ApiFaultKind::StaleReads]).unwrap_or(&kinds);
        assert!(before_last.iter().all(|kind| *kind == kinds[0]), "{text}");
        assert!(!kinds[1..].contains(&ApiFaultKind::KillOperator), "a kill hides what came before: {text}");
    }
}
