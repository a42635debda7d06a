use quorate_env::Env;
use serde_json::Value;
use tempfile::TempDir;

use super::*;

const KUBECONFIG: &str = "
clusters: [{name: a, cluster: {server: 'https://hook', certificate-authority: ca.crt}}, {name: unused, cluster: {certificate-authority: /gone}}]
users: [{name: a, user: {tokenFile: token}}]";

struct Machine {
    home: TempDir,
    pki: Pki,
}

impl Machine {
    fn new() -> Self {
        let home = tempfile::tempdir().unwrap();
        let pki = Pki::create(&home.path().join("pki"), &Env::real()).unwrap();
        Self { home, pki }
    }

    fn write(&self, name: &str, text: &str) -> String {
        let path = self.home.path().join(name);
        std::fs::write(&path, text).unwrap();
        path.display().to_string()
    }

    fn settings(&self, kind: Kind, path: &str) -> Settings {
        let flag = Flag { name: "file".to_owned(), kind, text: path.to_owned(), given: vec![path.to_owned()] };
        Settings::load(vec![flag], self.home.path(), &self.pki)
    }

    /// An admission configuration that names a plugin's file, which names a kubeconfig, which names a CA and a token.
    fn admission(&self) -> String {
        self.write("ca.crt", "the CA");
        self.write("token", "the token");
        self.write(
            "images.yaml",
            &format!("imagePolicy: {{kubeConfigFile: '{}'}}", self.write("hook.conf", KUBECONFIG)),
        );
        self.write("admission.yaml", "plugins: [{name: ImagePolicyWebhook, path: images.yaml}]")
    }
}

/// The flags of a member that joins, with its data directory.
fn join(settings: &Settings) -> (BTreeMap<String, Value>, TempDir) {
    let sent = serde_json::to_string(&settings.hand_over(BTreeMap::new()).unwrap()).unwrap();
    let (received, data_dir) = (serde_json::from_str::<Handover>(&sent).unwrap(), tempfile::tempdir().unwrap());

    (received.install(data_dir.path(), &Env::real().random).unwrap(), data_dir)
}

fn refusal(settings: &Settings) -> String {
    format!("{:#}", settings.hand_over(BTreeMap::new()).err().unwrap())
}

#[test]
fn a_file_travels_with_all_that_it_names() {
    let (machine, kind) = (Machine::new(), Kind::File(Format::Admission));
    let settings = machine.settings(kind, &machine.admission());
    let (flags, data_dir) = join(&settings);
    for name in ["admission.yaml", "images.yaml", "hook.conf", "ca.crt", "token"] {
        std::fs::remove_file(machine.home.path().join(name)).unwrap();
    }

    assert_eq!(machine.settings(kind, flags["file"].as_str().unwrap()).fingerprint(), settings.fingerprint());
    let copy = |name: &str| std::fs::read_to_string(data_dir.path().join("settings").join(name)).unwrap();
    let kubeconfig: Value = serde_json::from_str(&copy("file.1.1")).unwrap();
    assert_eq!(copy(kubeconfig["users"][0]["user"]["tokenFile"].as_str().unwrap()), "the token");
}

#[test]
fn a_named_file_counts_but_neither_layout_nor_credentials() {
    let machine = Machine::new();
    let settings = machine.settings(Kind::ReloadedFile(Format::Admission), &machine.admission());
    let before = settings.fingerprint();

    machine.write("token", "another member's");
    machine.write("admission.yaml", "# images\nplugins:\n- path: ./images.yaml\n  name: ImagePolicyWebhook\n");
    assert_eq!(settings.fingerprint(), before);

    machine.write("ca.crt", "another CA");
    assert_ne!(settings.fingerprint(), before);
}

#[test]
fn what_is_encrypted_counts_but_not_the_keys() {
    let machine = Machine::new();
    let fingerprint = |resource: &str, key: &str| {
        let text = format!("resources: [{{resources: [{resource}], providers: [aescbc: {{keys: [secret: {key}]}}]}}]");
        machine.settings(Kind::File(Format::Encryption), &machine.write("encryption.yaml", &text)).fingerprint()
    };

    assert_eq!(fingerprint("secrets", "one"), fingerprint("secrets", "other"));
    assert_ne!(fingerprint("secrets", "one"), fingerprint("pods", "one"));
}

#[test]
fn only_what_is_in_force_is_compared_and_handed_over() {
    let machine = Machine::new();
    let path = machine.write("tokens.csv", "old");
    let settings = machine.settings(Kind::File(Format::Plain), &path);
    let before = settings.fingerprint();

    machine.write("tokens.csv", "new");
    assert_eq!(settings.fingerprint(), before);
    assert!(refusal(&settings).starts_with("the file of --file has changed since the contacted member read it; "));

    std::fs::remove_file(&path).unwrap();
    assert!(refusal(&settings).starts_with(&format!("the contacted member cannot hand over --file: {path}: ")));
}

#[test]
fn another_pki_differs() {
    assert_ne!(
        Machine::new().settings(Kind::Value, "").fingerprint(),
        Machine::new().settings(Kind::Value, "").fingerprint()
    );
}

#[test]
fn a_new_member_writes_into_its_own_data_directory_and_has_its_own_key() {
    let machine = Machine::new();
    let (flags, data_dir) = join(&machine.settings(Kind::Destination, &machine.write("audit.log", "")));
    assert_eq!(flags["file"], data_dir.path().join("audit.log").to_str().unwrap());
    assert_eq!(join(&machine.settings(Kind::Destination, "/var/log/audit.log")).0["file"], "/var/log/audit.log");

    let (flags, _data_dir) = join(&machine.settings(Kind::OwnKeys, &machine.write("keys", "the old member's key")));
    let key = std::fs::read_to_string(flags["file"].as_str().unwrap()).unwrap();
    let key = key.strip_prefix(quorate_apiserver_encryption::GENERATED).unwrap();
    assert!(quorate_raft_store::SealKey::parse(key.trim()).is_ok(), "{key}");
}
