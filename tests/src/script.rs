//! Scripts: what a user types into a shell, each command followed by all that it prints (both streams, then `[N]` if
//! it ends with a status other than 0). [`pattern`] says how output is compared.
//!
//! | line | meaning |
//! |---|---|
//! | `$ COMMAND` | runs once, by bash; lines that begin with `> ` continue it |
//! | `? COMMAND` | runs again until it prints what follows, for two minutes or `$QUORATE_AWAIT_SECONDS` |
//! | `& NAME COMMAND` | starts a program in the background, with its output in `NAME.log`; it ends with the script at the latest |
//! | `% NAME` | awaits that program's end |
//! | `! namespace NAME` | creates the namespace and makes it the current one; it is deleted when the script ends |
//! | `! kill each member` | [`Cluster::kill_each_member`](quorate_demo::cluster::Cluster::kill_each_member) |
//! | `# TEXT` | a comment |
//!
//! Commands run in an empty folder, with an administrator's `KUBECONFIG` of their own. `$TESTS` is the folder `tests`, and
//! `$PKI` the cluster's. Scripts of a federation have [directives of their own](quorate_demo::federation::directive).

pub mod pattern;
pub mod shell;

use std::path::Path;

use anyhow::{Context, Result, bail};

use quorate_demo::tools::repository;

#[derive(Debug, PartialEq, Eq)]
enum Action {
    Run(String),
    Await(String),
    Start {
        name: String,
        command: String,
    },
    Join(String),
    Namespace(String),
    KillEachMember,
    /// A `!` line that the [`shell::Stage`] interprets.
    Direct(String),
}

#[derive(Debug, PartialEq, Eq)]
struct Step {
    line: usize,
    action: Action,
    prints: String,
}

#[derive(Debug)]
pub struct Script {
    path: String,
    steps: Vec<Step>,
}

impl Script {
    /// `tests/clients/scripts/NAME.txt`.
    pub fn read(name: &str) -> Result<Self> {
        let path = format!("tests/clients/scripts/{name}.txt");
        let text = std::fs::read_to_string(repository().join(&path)).context(path.clone())?;
        Ok(Self { steps: parse(&text).context(path.clone())?, path })
    }

    /// A script whose `!` lines are all left to the stage.
    pub fn read_with_directives(path: &Path) -> Result<Self> {
        let name = path.strip_prefix(repository()).unwrap_or(path).display().to_string();
        let text = std::fs::read_to_string(path).context(name.clone())?;
        Ok(Self { steps: parse_steps(&text, true).context(name.clone())?, path: name })
    }

    pub fn directives(&self) -> impl Iterator<Item = &str> {
        self.steps.iter().filter_map(|step| match &step.action {
            Action::Direct(directive) => Some(directive.as_str()),
            _ => None,
        })
    }

    /// This script followed by another, in one shell. A failure names both files.
    pub fn then(mut self, next: Self) -> Self {
        self.path = format!("{} or {}", self.path, next.path);
        self.steps.extend(next.steps);
        self
    }

    pub fn commands(&self) -> impl Iterator<Item = &str> {
        self.steps.iter().filter_map(|step| match &step.action {
            Action::Run(command) | Action::Await(command) | Action::Start { command, .. } => Some(command.as_str()),
            Action::Join(_) | Action::Namespace(_) | Action::KillEachMember | Action::Direct(_) => None,
        })
    }
}

fn parse(text: &str) -> Result<Vec<Step>> {
    parse_steps(text, false)
}

fn parse_steps(text: &str, any_directive: bool) -> Result<Vec<Step>> {
    let mut steps: Vec<Step> = Vec::new();
    for (line, content) in (1..).zip(text.lines()).filter(|(_, content)| !content.is_empty()) {
        let (mark, rest) = content.split_once(' ').unwrap_or(("", content));
        let action = match (mark, rest.split_once(' ')) {
            ("#", _) => continue,
            ("$", _) => Action::Run(rest.to_owned()),
            ("?", _) => Action::Await(rest.to_owned()),
            ("&", Some((name, command))) => Action::Start { name: name.to_owned(), command: command.to_owned() },
            ("%", None) => Action::Join(rest.to_owned()),
            ("!", _) if any_directive => Action::Direct(rest.to_owned()),
            ("!", Some(("namespace", name))) => Action::Namespace(name.to_owned()),
            ("!", Some(("kill", "each member"))) => Action::KillEachMember,
            ("&" | "%" | "!", _) => bail!("line {line}: {content:?} is no step"),
            _ => {
                let last = steps.last_mut().with_context(|| format!("line {line}: no command before it"))?;
                match (mark, &mut last.action) {
                    (">", Action::Run(command) | Action::Await(command) | Action::Start { command, .. }) => {
                        command.extend(["\n", rest]);
                    }
                    _ => last.prints.extend([content, "\n"]),
                }
                continue;
            }
        };
        steps.push(Step { line, action, prints: String::new() });
    }
    Ok(steps)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn output_belongs_to_the_command_before_it() {
        let step = |line, action, prints: &str| Step { line, action, prints: prints.to_owned() };
        assert_eq!(
            parse("# why\n$ a |\n> b\nc d\n[1]\n\n& e f g\n% e\nh\n").unwrap(),
            [
                step(2, Action::Run("a |\nb".into()), "c d\n[1]\n"),
                step(7, Action::Start { name: "e".into(), command: "f g".into() }, ""),
                step(8, Action::Join("e".into()), "h\n"),
            ]
        );
    }

    #[test]
    fn what_is_not_understood_is_refused() {
        assert_eq!(parse("! dance").unwrap_err().to_string(), "line 1: \"! dance\" is no step");
        assert_eq!(parse("\noutput").unwrap_err().to_string(), "line 2: no command before it");
    }
}
