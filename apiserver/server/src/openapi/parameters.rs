//! The parameters of operations: which there are, by the fields of the verbs' options, and what each is for.

use quorate_api::resource::Verb;
use quorate_api::schema::{self, FieldType, Type};

/// Name, type, description.
const KNOWN: [(&str, &str, &str); 38] = [
    ("allowWatchBookmarks", "boolean", "Lets a watch tell how far it has come, by events of type BOOKMARK."),
    ("command", "string", "The program to run, then its arguments, one parameter each; no shell is involved."),
    ("container", "string", "Which container; may be left out if the pod has one."),
    ("continue", "string", "The token of the page before, to go on in the same snapshot."),
    ("dryRun", "string", "With All, the request is judged and answered, and nothing is stored."),
    ("fieldManager", "string", "Who comes to own the fields that are written; an apply must say it."),
    ("fieldSelector", "string", "Only objects whose fields match."),
    ("fieldValidation", "string", "What becomes of unknown and duplicate fields: Ignore, Warn (default) or Strict."),
    ("follow", "boolean", "Goes on sending what the container writes."),
    ("force", "boolean", "Lets an apply take fields from other managers."),
    ("gracePeriodSeconds", "integer", "How long the object may take to end; 0 deletes it at once."),
    ("ignoreStoreReadErrorWithClusterBreakingPotential", "boolean", "Asks to delete what cannot be read any more."),
    ("insecureSkipTLSVerifyBackend", "boolean", "Asks not to check the certificate of the node."),
    ("labelSelector", "string", "Only objects whose labels match."),
    ("limit", "integer", "At most so many objects; metadata.continue leads to the rest."),
    ("limitBytes", "integer", "At most so many bytes of the log."),
    ("name", "string", "The name of the object."),
    ("namespace", "string", "The namespace of the objects."),
    ("orphanDependents", "boolean", "The older way to say propagationPolicy=Orphan."),
    ("path", "string", "The path that is asked for behind the proxy."),
    ("ports", "integer", "The ports to forward."),
    ("pretty", "string", "With true, JSON is indented; the default for browsers, curl and wget."),
    ("previous", "boolean", "The log of the container's run before this one."),
    ("propagationPolicy", "string", "What becomes of dependents: Orphan, Background or Foreground."),
    ("resourceVersion", "string", "The version that is read, or after which a watch begins."),
    ("resourceVersionMatch", "string", "How resourceVersion is meant: Exact or NotOlderThan."),
    ("sendInitialEvents", "boolean", "Begins a watch with the present objects and a bookmark after them."),
    ("shardSelector", "string", "Only objects whose hash lies in the given ranges."),
    ("sinceSeconds", "integer", "Only what was written in the last so many seconds."),
    ("stderr", "boolean", "Connects standard error."),
    ("stdin", "boolean", "Connects standard input."),
    ("stdout", "boolean", "Connects standard output."),
    ("stream", "string", "Which output is wanted: All, Stdout or Stderr."),
    ("tailLines", "integer", "Only the last so many lines."),
    ("timeoutSeconds", "integer", "Ends the request after so long."),
    ("timestamps", "boolean", "Begins each line with its time."),
    ("tty", "boolean", "Whether the streams are those of a terminal."),
    ("watch", "boolean", "Sends changes as they happen, in place of a list."),
];

/// Its type and description.
pub(super) fn describe(name: &str) -> (&'static str, &'static str) {
    KNOWN.iter().find(|(known, ..)| *known == name).map_or(("string", ""), |(_, kind, text)| (kind, text))
}

pub(super) fn of_verb(verb: Verb) -> Vec<&'static str> {
    let options: &[&str] = match verb {
        Verb::Create => &["CreateOptions"],
        Verb::Delete => &["DeleteOptions"],
        Verb::DeleteCollection => &["DeleteOptions", "ListOptions"],
        Verb::Get => &[],
        Verb::List | Verb::Watch => &["ListOptions"],
        Verb::Patch => &["PatchOptions"],
        Verb::Update => &["UpdateOptions"],
    };
    let names = options.iter().filter_map(|kind| schema::for_version_kind("v1", kind)).flat_map(of_options);
    let applies = |name: &&str| verb != Verb::DeleteCollection || !matches!(*name, "watch" | "allowWatchBookmarks");
    names.filter(applies).chain(["pretty"]).collect()
}

/// Upstream lists no fields that are structs in Go.
pub(super) fn of_options(options: &Type) -> Vec<&'static str> {
    let plain = options.fields.iter().filter(|field| !matches!(field.of, FieldType::Message(_) | FieldType::Time));
    plain.map(|field| field.name).collect()
}
