//! What the binary says to flags and directories that cannot be: the cause, the next step, exit code 1, and nothing is
//! changed.

use std::path::Path;
use std::process::Command;

use crate::process::{Running, free_address, quorate, refusal};

#[test]
fn flags_are_judged_before_anything_is_touched() {
    let root = tempfile::tempdir().unwrap();
    let data = root.path().join("data");
    let shown = data.display();
    for (words, refused) in [
        ("up --zone bad_zone!", "--zone \"bad_zone!\": a valid label must be"),
        ("up --name Bad_Name", "--name \"Bad_Name\": a lowercase RFC 1123 subdomain must"),
        ("up --labels bad!=x", "--labels \"bad!=x\": name part must consist of"),
        ("up --labels pool", "--labels \"pool\": expected KEY=VALUE"),
        ("up --node-address 0.0.0.0", "--node-address 0.0.0.0: this address is not connectable; use one"),
        ("up --containerd-address /c.sock", "--containerd-address: the simulated runtime uses no containerd, images"),
        ("up --image-archives a.tar", "--image-archives: the simulated runtime uses no containerd, images or cgroups;"),
        ("up --without node --labels a=b", "--labels: --hub, --runtime none and --without node start no node"),
        ("up --kubeconfig /nonex/kc", "--kubeconfig /nonex/kc: there is no directory /nonex; make it, or name another"),
        ("up --tls-san bad_name!", "--tls-san \"bad_name!\": expected a DNS name such as"),
        ("up --service-cidr fd00::/48", "--service-cidr \"fd00::/48\": expected an IPv6 range from /64 to /124,"),
        (
            "up --service-cidr 10.0.0.0/33",
            "--service-cidr \"10.0.0.0/33\": the prefix 33 is not a number from 0 to 32;",
        ),
        (
            "up --cluster-cidr 10.96.0.0/12",
            "--cluster-cidr 10.96.0.0/12 overlaps --service-cidr 10.96.0.0/16: pods and",
        ),
        ("up --cluster-cidr 10.244.0.0/30", "--cluster-cidr 10.244.0.0/30: too small, each node gets a /24 of it"),
        ("server --zone bad!", "--zone \"bad!\": a valid label must be"),
        ("server --advertise 0.0.0.0:6443", "--advertise 0.0.0.0: this address is not connectable; use one"),
        ("server --kubeconfig /nonex/kc", "--kubeconfig /nonex/kc: there is no directory /nonex; make it, or name"),
        ("server --name a --initial-members a=foo", "--initial-members \"a=foo\": expected NAME=ADDR:PORT, such as"),
        ("server --name a --initial-members a=h:1,b=h:1", "--initial-members: a and b have the same address h:1; each"),
        ("server --name a --initial-members a=h:1,a=h:2", "--initial-members names a twice"),
        ("server --name c --initial-members a=h:1,b=h:2", "--name c is not one of --initial-members (a, b)"),
        ("server --name a --initial-members a=10.0.0.1:1,b=h:2", "--listen-peer 127.0.0.1:2380 is reached from this"),
        (
            "server --witness --name a --initial-members a=h:1 --kubeconfig kc",
            "--kubeconfig: a witness serves no API; leave --kubeconfig out here, and give it to",
        ),
        ("node --join h:1 --without dns,node", "--without node: nothing would be left of `quorate node`; do not start"),
        ("node --join foo", "--join \"foo\": expected ADDR:PORT, such as"),
        ("node --join h:1 --name Bad_Name", "--name \"Bad_Name\": a lowercase RFC 1123 subdomain must"),
        ("node --join h:1 --zone bad!", "--zone \"bad!\": a valid label must be"),
        ("node --join h:1 --token x", "--token (or QUORATE_TOKEN): a join token has the form ID.SECRET.HASH, as"),
    ] {
        let mut command = quorate(words);
        command.args(["--data-dir", &shown.to_string()]);
        if !words.starts_with("server") {
            command.args(["--runtime", "simulated"]);
        }
        let said = refusal(command);
        assert!(said.starts_with(refused), "{words}: {said}");
        assert!(!data.exists(), "{words} made a data directory");
    }
    let said = refusal(quorate("balancer --members foo"));
    assert!(said.starts_with("--members \"foo\": expected ADDR:PORT"), "{said}");
    let said = refusal(quorate("kubeconfig --pki-dir /nonex --out /nonex/x/kc"));
    assert!(said.starts_with("--out /nonex/x/kc: there is no directory /nonex/x; make it"), "{said}");
    let said = refusal(quorate("kubeconfig --pki-dir /nonex"));
    assert_eq!(
        said,
        "the kubeconfig is made from a member's PKI directory, which --pki-dir names (DATA-DIR/pki): /nonex holds no \
         certificate authorities"
    );
    let said = refusal(quorate("status --kubeconfig /nonex/kc"));
    assert_eq!(
        said,
        "/nonex/kc: name the cluster's kubeconfig with --kubeconfig: No such file or directory (os error 2)"
    );
    let said = refusal(quorate("token delete ABC"));
    assert!(said.starts_with("given token didn't match pattern"), "{said}");
}

fn server(data: &Path, more: &str) -> Command {
    let mut command = quorate("server --name x --listen");
    command.arg(free_address()).arg("--data-dir").arg(data).args(more.split_whitespace());
    command
}

/// All files below a directory with their sizes: what a refused start must leave as it is.
fn files(directory: &Path) -> Vec<String> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(directory).unwrap().map(Result::unwrap) {
        let path = entry.path();
        if path.is_dir() {
            found.extend(files(&path));
        } else {
            found.push(path.display().to_string());
        }
    }
    found.sort();
    found
}

#[test]
fn an_address_that_is_taken_is_told_before_there_is_a_cluster() {
    let root = tempfile::tempdir().unwrap();
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = taken.local_addr().unwrap();
    for words in ["server --name x --listen", "up --name x --runtime none --listen"] {
        let mut command = quorate(words);
        command.arg(address.to_string()).arg("--data-dir").arg(root.path());
        assert_eq!(
            refusal(command),
            format!(
                "cannot listen on {address}; is another member or API server running? (--listen chooses another): \
                 Address already in use (os error 98)"
            )
        );
        assert_eq!(files(root.path()), Vec::<String>::new());
    }
}

#[test]
fn a_cluster_keeps_what_it_was_made_with() {
    let root = tempfile::tempdir().unwrap();
    let (data, pki) = (root.path().join("data"), root.path().join("data/pki"));
    Running::start(server(&data, "")).says("command::server: ready");
    // Clients of etcd would get every Secret.
    let url = format!("http://{}", free_address());
    let mut store = quorate("store --name x --data-dir");
    store.arg(&data).args(["--listen-client-urls", &url, "--advertise-client-urls", &url]);
    let told = "holds the objects of a `quorate server`; start it with that, whose --etcd-listen serves clients of etcd beside them";
    assert_eq!(refusal(store), format!("{} {told}", data.display()));
    let said = refusal(server(&data, "--service-cidr 10.97.0.0/16"));
    assert_eq!(
        said,
        "--service-cidr 10.97.0.0/16: this cluster was created with 10.96.0.0/16, and its Services have addresses in that range; start \
         with --service-cidr 10.96.0.0/16, or with another --data-dir for a new cluster"
    );
    let said = refusal(server(&data, "--cluster-cidr 10.200.0.0/16"));
    assert!(
        said.starts_with("--cluster-cidr 10.200.0.0/16: this cluster was created with 10.244.0.0/16, and its pods")
    );
    let longer = "--initial-members x=127.0.0.1:1,y=127.0.0.1:2,z=127.0.0.1:3 --listen-peer 127.0.0.1:0";
    let said = Running::start(server(&data, longer)).says("not members of this cluster");
    assert!(said.contains("y, z (its members are x); a cluster that exists grows by `member add`"), "{said}");

    // Its authorities are gone.
    let aside = root.path().join("aside");
    std::fs::rename(&pki, &aside).unwrap();
    let said = refusal(server(&data, ""));
    let (pki_shown, store) = (pki.display(), data.join("store"));
    let start = format!("{pki_shown} is missing or empty, but {} holds a cluster", store.display());
    assert!(said.starts_with(&start) && said.contains("--replace-pki"), "{said}");
    assert!(!pki.exists());

    // Those of another cluster are there.
    let mut create = quorate("pki create --dir");
    assert!(create.arg(&pki).output().unwrap().status.success());
    let before = files(&pki);
    let said = refusal(server(&data, ""));
    let start = format!("{pki_shown}/ca.crt is not the CA that this cluster was created with (SHA-256 ");
    assert!(said.starts_with(&start) && said.contains("start once with --replace-pki"), "{said}");
    assert_eq!(files(&pki), before);

    // On purpose, once; then they are the cluster's.
    Running::start(server(&data, "--replace-pki")).says("command::server: ready");
    Running::start(server(&data, "")).says("command::server: ready");
    std::fs::rename(&pki, root.path().join("new")).unwrap();
    std::fs::rename(&aside, &pki).unwrap();
    let said = refusal(server(&data, ""));
    assert!(said.starts_with(&start), "{said}");
}

#[test]
fn a_store_says_what_etcd_says_of_its_addresses() {
    let root = tempfile::tempdir().unwrap();
    let data = root.path().join("data");
    let (listed, told) = ("http://127.0.0.1:1", "http://127.0.0.1:2");
    let mut command = quorate("store --name a --data-dir");
    command.arg(&data).args(["--initial-cluster", &format!("a={listed}"), "--initial-advertise-peer-urls", told]);
    let said = refusal(command);
    assert_eq!(said, format!("--initial-cluster has a={listed} but missing from --initial-advertise-peer-urls={told}"));
    assert!(!data.exists());

    let mut command = quorate("store --client-cert-auth --data-dir");
    command.arg(&data).args(["--listen-client-urls", &format!("http://{}", free_address())]);
    let running = Running::start(command);
    running.says("scheme is http while --client-cert-auth is enabled; ignoring client cert auth for this URL");
    running.says("ready");
}
