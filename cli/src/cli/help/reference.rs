//! Generates `docs/flags.md`, and fails while the page is outdated. `make flags` rewrites it.

use std::collections::BTreeMap;
use std::fmt::Write;

use clap::{Arg, Command};

const HEAD: &str = concat!(
    "# Commands and flags\n\n```sh\nquorate up --help\n```\n\n`make flags` generates this page from the code of version ",
    env!("CARGO_PKG_VERSION"),
    ". Durations use Go's syntax, such as `30s`, `1m30s` or `1.5h`.\n"
);

fn row(arg: &Arg) -> String {
    let value = arg.get_value_names().and_then(|names| names.first()).map(ToString::to_string);
    let value = value.unwrap_or_else(|| arg.get_id().as_str().to_uppercase());
    let name = match arg.get_long() {
        Some(long) if arg.is_require_equals_set() => format!("--{long}[={value}]"),
        Some(long) if arg.get_action().takes_values() => format!("--{long} {value}"),
        Some(long) => format!("--{long}"),
        None => value,
    };
    let mut help = arg.get_help().map_or_default(ToString::to_string);
    let choices: Vec<String> = arg.get_possible_values().iter().map(|one| one.get_name().to_owned()).collect();
    if arg.get_action().takes_values() && !choices.is_empty() && !arg.is_hide_possible_values_set() {
        write!(help, " [possible values: {}]", choices.join(", ")).unwrap();
    }
    let defaults: Vec<_> = arg.get_default_values().iter().map(|value| value.to_string_lossy()).collect();
    let default = if defaults.concat().is_empty() { String::new() } else { format!("`{}`", defaults.join(",")) };
    let help = help.trim().replace('|', "\\|").replace('<', "&lt;");
    format!("| `{}` | {default} | {help} |\n", name.replace('|', "\\|"))
}

/// `seen` maps the table of each topic to the first command that had it, so that shared flags stand once.
fn describe(page: &mut String, path: &str, command: &Command, seen: &mut BTreeMap<String, String>) {
    if command.has_subcommands() {
        let mut children: Vec<&Command> = command.get_subcommands().filter(|child| !child.is_hide_set()).collect();
        children.sort_by_key(|child| child.get_display_order());
        for child in children {
            describe(page, &format!("{path} {}", child.get_name()), child, seen);
        }
        return;
    }
    write!(page, "\n## {path}\n{}.\n", command.get_about().map_or_default(ToString::to_string)).unwrap();
    let mut topics: BTreeMap<(bool, &str), String> = BTreeMap::new();
    for arg in command.get_arguments().filter(|arg| !arg.is_hide_set()) {
        let topic = arg.get_help_heading().unwrap_or_default();
        topics.entry((topic != super::GENERAL, topic)).or_default().push_str(&row(arg));
    }
    for ((_, topic), rows) in topics {
        if let Some(first) = seen.get(&rows).filter(|_| !topic.is_empty()) {
            write!(page, "\n**{topic}:** as for `{first}`.\n").unwrap();
            continue;
        }
        let title = if topic.is_empty() { String::new() } else { format!("\n**{topic}**\n") };
        write!(page, "{title}\n| argument | default | meaning |\n|---|---|---|\n{rows}").unwrap();
        seen.insert(rows, path.to_owned());
    }
}

#[test]
fn the_flag_reference_is_current() {
    let mut page = HEAD.to_owned();
    describe(&mut page, "quorate", &super::command(), &mut BTreeMap::new());
    let path = "../docs/flags.md";
    if std::env::var_os("QUORATE_WRITE_FLAGS").is_some() {
        std::fs::write(path, &page).unwrap();
    }
    assert!(std::fs::read_to_string(path).unwrap() == page, "docs/flags.md is outdated: run `make flags`");
}
