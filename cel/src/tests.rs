use serde_json::{Value as Json, json};

use super::*;

fn answer(environment: &Environment, bindings: &mut Bindings<'_>, source: &str) -> String {
    let program = match environment.compile(source) {
        Ok(program) if *program.result() == Type::Bool => program,
        Ok(_) => return "cel expression must evaluate to a bool".to_owned(),
        Err(error) => return error.to_string(),
    };
    match program.eval(bindings) {
        Outcome { value: Ok(value), cost } => format!("{value}, cost {cost} of at most {}", program.max_cost()),
        Outcome { value: Err(error), .. } => error.to_string(),
    }
}

fn agrees_with_upstream(file: &str) {
    let read = |name: &str| std::fs::read_to_string(format!("cases/{name}")).unwrap();
    let subject: Json = serde_json::from_str(&read("subject.json")).unwrap();
    let (shape, value) = (Shape::of_schema(&subject["schema"], true).unwrap(), &subject["value"]);
    let environment = Environment::new().variable("self", shape.clone()).variable("object", Shape::any());
    let mut bindings = Bindings::new().with("self", Value::typed(value, &shape)).with("object", Value::json(value));
    let mut differences = Vec::new();
    for case in read(file).replace("\n  ", "\0").lines() {
        let (source, theirs) = case.split_once('\0').unwrap();
        let (mut ours, mut theirs) = (answer(&environment, &mut bindings, source), theirs.replace('\0', "\n"));
        // Nothing is estimated for a variable without a schema.
        for text in [&mut ours, &mut theirs].into_iter().filter(|_| source.contains("object")) {
            text.truncate(text.find(" of at most").unwrap_or(text.len()));
        }
        if ours != theirs {
            differences.push(format!("{source}\n  theirs: {theirs}\n  ours:   {ours}"));
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

#[test]
fn the_language_is_upstreams() {
    agrees_with_upstream("language.txt");
}

#[test]
fn the_libraries_are_upstreams() {
    agrees_with_upstream("libraries.txt");
}

#[test]
fn faults_are_reported_as_upstream_does() {
    agrees_with_upstream("faults.txt");
}

fn alone(source: &str) -> String {
    answer(&Environment::new(), &mut Bindings::new(), source)
}

#[test]
fn bombs_end_at_the_budget() {
    let long = format!("'{}'", "a".repeat(20_000));
    let shared = format!("[{long}]{}", ".map(x, [x, x])".repeat(60));
    for bomb in [
        "lists.range(999).all(a, lists.range(999).size() + lists.range(999).size() > 0)".to_owned(),
        format!("{shared}.all(x, x == x)"),
        format!("'%s'.format({shared}) == ''"),
        format!("[[1]]{}.size() > 0", ".map(x, x + x)".repeat(60)),
        format!("[dyn('a')]{}.size() > 0", ".map(x, x + x)".repeat(60)),
        format!("[{long}].all(x, x.replace('', x) == '')"),
        format!("lists.range(9999).map(x, '').join({long}) == ''"),
        format!("{long}.matches('{}')", "(a|b){1000}".repeat(20)),
    ] {
        assert_eq!(alone(&format!("{bomb} || true")), Error::CostLimit.to_string(), "{}", bomb.replace(&long, "LONG"));
    }
}

#[test]
fn depth_is_refused_before_it_exhausts_the_stack() {
    let nested = |open: &str, core: &str, close: &str, times| [open.repeat(times), close.repeat(times)].join(core);
    for (open, core, close, allowed) in [
        ("(", "1", ")", 120),
        ("[", "1", "]", 60),
        ("[1].all(x,", "true", ")", 120),
        ("", "1", "+1", 120),
        ("", "{}", ".?a", 120),
        ("", "[1]", ".map(x,x)", 120),
        ("true?1:", "1", "", 120),
    ] {
        let answer = |times| alone(&format!("dyn({}) != null", nested(open, core, close, times)));
        assert!(answer(allowed).starts_with("true, "), "{open}{close}: {}", answer(allowed));
        assert_eq!(answer(5000), "compilation failed: ERROR: <input>:-1:0: max recursion depth exceeded");
    }
    assert!(alone(&nested("(", "1", &format!("{})", "+1".repeat(120)), 120)).starts_with("compilation failed"));
    assert!(alone(&nested("a&&a?1:", "1", "", 5000)).starts_with("compilation failed"));
    assert_eq!(alone(&format!("[1]{}.size() > 0", ".map(x, [[[x]]])".repeat(50))), "max recursion depth exceeded");
}

fn composed(sources: &[(&str, &str)]) -> (Environment, Variables) {
    let (mut environment, mut variables) = (Environment::new().authorizer().composition(), Variables::new());
    for (name, source) in sources {
        let program = environment.compile(source).unwrap();
        environment.compose(name, program.result());
        variables.insert((*name).to_owned(), Ok(program));
    }
    (environment, variables)
}

#[test]
fn variables_are_evaluated_when_needed_and_once() {
    let (environment, variables) =
        composed(&[("many", "lists.range(100)"), ("bad", "1 / 0"), ("own", "dyn(variables).own")]);
    let mut bindings = Bindings::new().with_variables(&variables);
    let mut answer = |source| answer(&environment, &mut bindings, source);
    assert_eq!(answer("variables.many.size() == 100"), "true, cost 115 of at most 4");
    assert_eq!(answer("variables.many.size() == 100"), "true, cost 4 of at most 4");
    assert_eq!(answer("variables.bad == 1"), "composited variable \"bad\" fails to evaluate: division by zero");
    assert!(answer("variables.own == 1").ends_with("max recursion depth exceeded"));
}

#[test]
fn the_authorizer_is_asked_through_the_caller() {
    let (environment, variables) = composed(&[("may", "authorizer.requestResource.name('a').check('get')")]);
    let program = environment.compile("variables.may.allowed() || true ? variables.may.reason() : ''").unwrap();
    let pods = Question { resource: "pods".into(), ..Question::default() };
    let mut bindings = Bindings::new().with_variables(&variables).with_authorizer(pods.clone());
    let question = Question { name: "a".into(), verb: "get".into(), ..pods };
    assert_eq!(program.eval(&mut bindings).value.unwrap_err(), Error::Ask(Box::new(question.clone())));
    bindings.answer(question, Decision { allowed: true, reason: "a role".into(), error: None });
    let outcome = program.eval(&mut bindings);
    assert_eq!((outcome.value.unwrap().text(), outcome.cost), ("a role", 350_008));
}

#[test]
fn objects_become_json_and_are_named_after_their_place() {
    let source = "Object{spec: Object.spec{items: [Object.item{a: 1, ?b: optional.none()}]}}";
    let value = Environment::new().mutations().compile(source).unwrap().eval(&mut Bindings::new()).value.unwrap();
    assert_eq!(value.to_json().unwrap(), json!({"spec": {"items": [{"a": 1}]}}));
    let complaint = r#"unexpected type name "Object.item", expected "Object.spec.items", which matches field name path from root Object type"#;
    assert_eq!(value.misnamed_objects().unwrap(), [complaint]);
}
