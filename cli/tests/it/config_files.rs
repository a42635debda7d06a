//! A value from a file or a variable is refused with the place where it was set.

use crate::process::{Running, free_address, quorate, refusal};

/// The refusal of a command in a folder that holds `q.yaml`.
fn refused(words: &str, file: impl AsRef<[u8]>, variables: &[(&str, &str)]) -> String {
    let folder = tempfile::tempdir().unwrap();
    std::fs::write(folder.path().join("q.yaml"), file).unwrap();
    let mut command = quorate(words);
    command.args(["--data-dir", "data"]).current_dir(folder.path()).envs(variables.iter().copied());
    refusal(command)
}

#[test]
fn a_refused_value_is_reported_with_its_line() {
    for (line, flag) in [
        ("zone: a b", "--zone"),
        ("service-cidr: 10.0.0.0", "--service-cidr"),
        ("tls-san: [ok.example.com, bad!]", "--tls-san"),
        ("log-level: loud", "--log-level"),
    ] {
        let said = refused("server --config q.yaml", format!("# east\nname: a\n{line}\n"), &[]);
        assert!(said.starts_with(flag) && said.ends_with(&format!(" ({flag} is set in q.yaml, line 3)")), "{said}");
    }
}

#[test]
fn a_missing_file_is_reported_with_the_line_that_names_it() {
    let words = format!("server --config q.yaml --listen {} --listen-peer {}", free_address(), free_address());
    let said = refused(&words, "name: a\ntoken-auth-file: tokens.csv\n", &[]);
    assert!(said.ends_with(" (--token-auth-file is set in q.yaml, line 2)"), "{said}");
}

#[test]
fn a_tilde_is_the_home_directory_unless_data_was_stored_under_that_name() {
    let folder = tempfile::tempdir().unwrap();
    let at = |path: &str| folder.path().join(path);
    let start = || {
        let mut command = quorate("up --config=~/q.yaml --runtime none --without scheduler,controllers --listen");
        command.arg(free_address()).current_dir(folder.path()).env("HOME", at("home"));
        let running = Running::start(command);
        running.says("ready: kubectl");
    };
    std::fs::create_dir(at("home")).unwrap();
    std::fs::write(at("home/q.yaml"), "name: a\ndata-dir: ~/data\n").unwrap();
    start();
    assert_eq!([at("home/data/store").exists(), at("~").exists()], [true, false]);
    std::fs::create_dir(at("~")).unwrap();
    std::fs::rename(at("home/data"), at("~/data")).unwrap();
    start();
    assert!(!at("home/data").exists());
}

#[test]
fn a_value_of_the_command_line_is_not_blamed_on_the_file() {
    let said = refused("server --config q.yaml --zone bad!", "zone: east\n", &[]);
    assert!(said.starts_with("--zone \"bad!\"") && !said.contains("q.yaml"), "{said}");
}

#[test]
fn etcds_file_and_variables_are_named_too() {
    let file = "name: a\npeer-transport-security:\n  client-cert-auth: maybe\n";
    let said = refused("store --config-file q.yaml", file, &[]);
    assert_eq!(said, "q.yaml, line 3: peer-client-cert-auth: expected true or false, not \"maybe\"");
    let said = refused("store", "", &[("ETCD_WITNESS", "maybe")]);
    assert_eq!(said, "ETCD_WITNESS: witness: expected true or false, not \"maybe\"");
    let said = refused("store", "", &[("ETCD_HEARTBEAT_INTERVAL", "0")]);
    assert!(said.ends_with(" (--heartbeat-interval is set in ETCD_HEARTBEAT_INTERVAL)"), "{said}");
}

#[test]
fn another_encoding_is_refused_with_the_next_step() {
    let utf16: Vec<u8> = "\u{feff}zone: east\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
    let said = refused("server --config q.yaml", utf16, &[]);
    assert_eq!(said, "--config q.yaml: cannot be read: the text is not UTF-8; save the file as UTF-8");
}
