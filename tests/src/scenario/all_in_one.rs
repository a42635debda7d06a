//! `quorate up` in a namespace of its own: a whole cluster in one process, with real containers. What ends with it, what
//! outlives it, and what is taken over by the next one.

use std::os::unix::net::UnixDatagram;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use nix::sys::signal::Signal;
use serde_json::{Value, json};

use quorate_demo::cluster::{Cluster, is_ready, path_text};
use quorate_demo::kubectl::{Kubectl, text};
use quorate_demo::scenario::workload::{self, PODS_DEADLINE, await_running};
use quorate_lab::await_until::{await_true, await_until};
use quorate_lab::lab::{self, cgroups, leftovers};
use quorate_lab::process::{Process, run};

/// Far behind the nodes of the cluster that the lab is shared with.
const FIRST_PLACE: usize = 20;
const START_DEADLINE: Duration = Duration::from_secs(120);
const DNS_ADDRESS: &str = "10.96.0.10";
/// Prints the address of the Service `web`, as the DNS server in the first argument answers.
const LOOK_UP_WEB: &str = r"
import socket, sys
s = socket.socket(type=socket.SOCK_DGRAM)
s.settimeout(2)
s.sendto(b'\0\1\1\0\0\1\0\0\0\0\0\0\3web\7default\3svc\7cluster\5local\0\0\1\0\1', (sys.argv[1], 53))
print(socket.inet_ntoa(s.recv(512)[-4:]), end='')
";

/// One `quorate up` and the place it runs in.
struct Solo {
    name: &'static str,
    dir: PathBuf,
    data: PathBuf,
    binary: PathBuf,
    prefix: Vec<String>,
    words: Vec<String>,
    kubectl: Kubectl,
    manager: UnixDatagram,
    process: Option<Process>,
}

impl Solo {
    fn place(cluster: &mut Cluster, name: &'static str, index: usize) -> Result<Self> {
        let (address, prefix) = cluster.lab.add_node(FIRST_PLACE + index)?;
        let dir = cluster.lab.dir.join(name);
        std::fs::create_dir_all(&dir)?;
        let data = dir.join("data");
        let manager = UnixDatagram::bind(dir.join("notify"))?;
        manager.set_read_timeout(Some(START_DEADLINE))?;
        // As the demo tells people to start one, and where this one is.
        let [start, _look] = cluster.tools.to_keep_a_cluster()?;
        let mut words: Vec<String> = prefix.clone();
        words.extend(["sh", "-c", &format!("exec {start} \"$@\""), "sh", "--name", name].map(str::to_owned));
        words.extend(["--data-dir", path_text(&data)?].map(str::to_owned));
        words
            .extend(["--node-address", &address.to_string(), "--eviction-hard", lab::EVICTION_HARD].map(str::to_owned));
        words.extend(["--cgroup-root".to_owned(), cluster.lab.cgroup_root(name)]);
        let kubectl = Kubectl {
            kubeconfig: dir.join("kubeconfig"),
            cache: dir.join("cache"),
            prefix: prefix.clone(),
            ..cluster.kubectl.clone()
        };
        let binary = cluster.tools.quorate.clone();
        Ok(Self { name, dir, data, binary, prefix, words, kubectl, manager, process: None })
    }

    /// Starts it and waits until its API is ready by its own word.
    fn spawn(&mut self) -> Result<()> {
        let mut command = Command::new(&self.words[0]);
        command.args(&self.words[1..]).current_dir(&self.dir).env("NOTIFY_SOCKET", self.dir.join("notify"));
        self.process = Some(Process::spawn(self.name, &self.dir, command)?);
        self.await_notice("READY=1")
    }

    /// [`Solo::spawn`], and its node is Ready.
    fn start(&mut self) -> Result<()> {
        self.spawn()?;
        ensure!(self.kubectl.run(&["get", "--raw", "/readyz"])? == "ok", "ready, and yet not");
        let outcome = await_true("the node to be Ready", START_DEADLINE, || {
            ensure!(self.process()?.is_running(), "it has ended");
            Ok(self.kubectl.items(&["nodes"])?.iter().any(is_ready))
        });
        let log = self.process()?.log_tail();
        outcome.with_context(|| log)
    }

    fn process(&mut self) -> Result<&mut Process> {
        self.process.as_mut().context("it was not started")
    }

    fn await_notice(&self, wanted: &str) -> Result<()> {
        let mut buffer = [0; 64];
        let length = self.manager.recv(&mut buffer).with_context(|| format!("no {wanted}"))?;
        let told = String::from_utf8_lossy(&buffer[..length]).into_owned();
        ensure!(told == wanted, "the service manager was told {told:?}, not {wanted:?}");
        Ok(())
    }

    fn stop(&mut self) -> Result<()> {
        self.process()?.ask_to_end()?;
        self.await_notice("STOPPING=1")?;
        self.process()?.stop_well()
    }

    /// Runs a command where the node is.
    fn here(&self, words: &[&str]) -> Result<String> {
        let mut command = Command::new(&self.prefix[0]);
        command.args(&self.prefix[1..]).args(words).current_dir(&self.dir);
        run(command)
    }

    /// A web server with a readiness probe, and a Service before it.
    fn deploy(&self) -> Result<()> {
        let pod = json!({
            "apiVersion": "v1", "kind": "Pod", "metadata": {"name": "web", "labels": {"app": "web"}},
            "spec": {"containers": [{"name": "web", "image": "nginx:1.7.9", "ports": [{"containerPort": 80}],
                "readinessProbe": {"httpGet": {"path": "/", "port": 80}, "periodSeconds": 1}}]},
        });
        workload::create(&self.kubectl, &self.dir, &pod)?;
        await_running(&self.kubectl, "app=web", 1)?;
        self.kubectl.run(&["expose", "pod", "web", "--port", "80"]).map(drop)
    }

    /// Names, service rules, logs and exec work.
    fn check(&self, pod: &str) -> Result<()> {
        let page = workload::probe(&self.kubectl, &self.dir, pod, self.name, &["fetch", "http://web/"])?;
        ensure!(page.contains("Welcome to nginx"), "the page is {page:?}");
        ensure!(self.kubectl.run(&["exec", "web", "--", "cat", "/etc/hostname"])? == "web\n");
        let logs = self.kubectl.run(&["logs", "web"])?;
        ensure!(logs.contains("start worker process"), "{logs}");
        Ok(())
    }

    /// Which container runs, how often it was started again, and since when pod and node are ready.
    fn standing(&self) -> Result<Vec<String>> {
        let pod = self.kubectl.get(&["pod", "web"])?;
        let node = self.kubectl.get(&["node", self.name])?;
        let container = text(&pod, "/status/containerStatuses/0/containerID").to_owned();
        let restarts = pod.pointer("/status/containerStatuses/0/restartCount").cloned().unwrap_or_default();
        Ok(vec![container, restarts.to_string(), ready_since(&pod), ready_since(&node)])
    }

    /// Whether the pod's port answers, without any help of the API.
    fn answers(&self, address: &str) -> bool {
        self.here(&["bash", "-c", &format!("exec 3<>/dev/tcp/{address}/80")]).is_ok()
    }

    /// Waits until the names that a standby would answer from include `address`.
    fn await_saved(&self, address: &str) -> Result<()> {
        let catalog = self.data.join("node/network/dns-catalog.json");
        await_true("the saved DNS catalog", PODS_DEADLINE, || Ok(std::fs::read_to_string(&catalog)?.contains(address)))
    }

    /// Runs a subcommand on this node's data directory.
    fn quorate(&self, words: &[&str]) -> Result<String> {
        self.here(&[&[path_text(&self.binary)?], words, &["--data-dir", path_text(&self.data)?]].concat())
    }

    /// What there is of the node's network.
    fn network(&self) -> Result<Vec<String>> {
        let mut found: Vec<String> = Vec::new();
        let mut look = |words: &[&str], mark: &str| -> Result<()> {
            let text = self.here(words)?;
            found.extend(text.lines().filter(|line| line.contains(mark)).map(str::to_owned));
            Ok(())
        };
        look(&["nft", "list", "tables"], "quorate")?;
        look(&["ip", "-o", "address", "show", "dev", "lo"], DNS_ADDRESS)?;
        look(&["ip", "-o", "link"], "qpod")?;
        look(&["ip", "route"], "10.244.")?;
        Ok(found)
    }

    /// The node's own test pods come up to 2 s after it is Ready. Its network is at rest once the last has its route.
    fn await_test_pods(&self) -> Result<()> {
        await_true("the node's test pods", PODS_DEADLINE, || {
            Ok(self.network()?.iter().any(|line| line.contains("dev qpodtest1")))
        })
    }

    fn ensure_gone(&self) -> Result<()> {
        let mut left = self.network()?;
        left.extend(cgroups(&format!("-{}", self.name))?.iter().map(|path| path.display().to_string()));
        left.extend(
            leftovers(&self.data)?.into_iter().filter(|line| line.contains(path_text(&self.data).unwrap_or("/"))),
        );
        ensure!(left.is_empty(), "left behind:\n{}", left.join("\n"));
        Ok(())
    }
}

fn ready_since(object: &Value) -> String {
    let conditions = object.pointer("/status/conditions").and_then(Value::as_array);
    let ready = conditions.and_then(|all| all.iter().find(|condition| text(condition, "/type") == "Ready"));
    ready.map_or_default(|c| format!("Ready={} since {}", text(c, "/status"), text(c, "/lastTransitionTime")))
}

/// The containerd it starts is its own: a kill takes nothing from the pods, an orderly end takes all.
pub(crate) fn with_own_containerd(cluster: &mut Cluster) -> Result<()> {
    let mut solo = Solo::place(cluster, "solo", 0)?;
    end_early(&mut solo)?;
    solo.start()?;
    let [_start, look] = cluster.tools.to_keep_a_cluster()?;
    let nodes = solo.here(&["sh", "-c", &look])?;
    ensure!(nodes.lines().any(|line| line.starts_with("solo ")), "{nodes}");
    solo.deploy()?;
    solo.await_test_pods()?;
    refuse_another(&solo)?;
    solo.check("ask")?;
    let before = solo.standing()?;
    let address = text(&solo.kubectl.get(&["pod", "web"])?, "/status/podIP").to_owned();
    let service = text(&solo.kubectl.get(&["service", "web"])?, "/spec/clusterIP").to_owned();
    solo.await_saved(&service)?;
    solo.process()?.kill()?;
    ensure!(solo.answers(&address), "the pod does not answer without its agent");
    await_true("DNS without the agent", PODS_DEADLINE, || {
        Ok(solo.here(&["python3", "-c", LOOK_UP_WEB, DNS_ADDRESS])? == service)
    })?;
    solo.start()?;
    solo.check("ask-after-kill")?;
    ensure!(solo.standing()? == before, "after a kill of the agent: {:?}, before: {before:?}", solo.standing()?);
    kill_containerd(&solo)?;
    solo.check("ask-after-containerd")?;
    ensure!(solo.standing()? == before, "after a kill of containerd: {:?}, before: {before:?}", solo.standing()?);
    solo.stop()?;
    solo.ensure_gone()?;
    solo.start()?;
    // Until its agent looks, the API shows the pod as it was.
    await_true("another container of the pod", PODS_DEADLINE, || Ok(solo.standing()?[..1] != before[..1]))?;
    await_running(&solo.kubectl, "app=web", 1)?;
    solo.check("ask-again")?;
    let previous = solo.kubectl.run(&["logs", "web", "--previous"])?;
    ensure!(previous.contains("start worker process"), "{previous}");
    ensure!(solo.standing()?[1] == "1", "started again once: {:?}", solo.standing()?);
    let report = solo.quorate(&["doctor", "--kubeconfig", "kubeconfig"])?;
    ensure!(report.contains("ok    nodes      all 1 are ready"), "{report}");
    reset_after_a_crash(&mut solo)
}

/// A reset refuses a running node, changes nothing unless confirmed, and keeps the volumes.
fn reset_after_a_crash(solo: &mut Solo) -> Result<()> {
    let refusal = solo.quorate(&["reset", "--yes"]).err().context("a running node was reset")?.to_string();
    ensure!(refusal.contains("the node runs"), "{refusal}");
    solo.process()?.kill()?;
    // The kernel takes a moment to remove the namespaces that only the agent held.
    await_true("the node's test pods to be gone", PODS_DEADLINE, || {
        Ok(!solo.network()?.iter().any(|line| line.contains("qpodtest")))
    })?;

    let (before, kept) = (solo.network()?, solo.data.join("node/volumes/kept"));
    std::fs::create_dir_all(&kept)?;
    let plan = solo.quorate(&["reset", "--dry-run"])?;
    ensure!(plan.contains("the pods of node solo in its own containerd"), "{plan}");
    ensure!(solo.quorate(&["reset"]).is_err(), "a reset went ahead unconfirmed");
    ensure!(solo.network()? == before, "{:?}, before: {before:?}", solo.network()?);
    solo.quorate(&["reset", "--yes"])?;
    ensure!(kept.exists() && !solo.data.join("node/pods").exists(), "the wrong files were removed");
    await_until("nothing of the node to be left", PODS_DEADLINE, || solo.ensure_gone().map(Some))
}

/// Told to end while its containerd is starting, it leaves none behind.
fn end_early(solo: &mut Solo) -> Result<()> {
    solo.spawn()?;
    let pid = solo.data.join("node/containerd/pid");
    await_true("a containerd", START_DEADLINE, || Ok(pid.exists()))?;
    solo.stop()?;
    solo.ensure_gone()
}

/// A second node on the same machine finds the port taken, says so, and takes nothing from the first.
fn refuse_another(solo: &Solo) -> Result<()> {
    let before = solo.network()?;
    let mut words = solo.words.clone();
    let own_data = words.iter().position(|word| word == "--data-dir").context("its data directory")? + 1;
    let dir = solo.dir.join("another");
    std::fs::create_dir(&dir)?;
    path_text(&dir.join("data"))?.clone_into(&mut words[own_data]);
    words.extend(["--listen", "127.0.0.1:7443"].map(str::to_owned));
    let output = Command::new(&words[0]).args(&words[1..]).current_dir(&dir).output()?;
    let errors = String::from_utf8_lossy(&output.stderr);
    ensure!(!output.status.success() && errors.contains("is another node running here?"), "{errors}");
    ensure!(solo.network()? == before, "{:?}, before: {before:?}", solo.network()?);
    Ok(())
}

fn kill_containerd(solo: &Solo) -> Result<()> {
    let file = solo.data.join("node/containerd/pid");
    let old: i32 = std::fs::read_to_string(&file)?.trim().parse()?;
    nix::sys::signal::kill(nix::unistd::Pid::from_raw(old), Signal::SIGKILL)?;
    await_until("another containerd", START_DEADLINE, || {
        let new: i32 = std::fs::read_to_string(&file)?.trim().parse()?;
        Ok((new != old && Path::new(&format!("/proc/{new}")).exists()).then_some(()))
    })
}

/// Somebody else's containerd goes on with the pods when `up` ends, and the next `up` finds them.
pub(crate) fn with_a_running_containerd(cluster: &mut Cluster) -> Result<()> {
    let mut solo = Solo::place(cluster, "guest", 1)?;
    let mut host = start_containerd(&solo)?;
    let socket = path_text(&solo.dir.join("host/c.sock"))?.to_owned();
    solo.words.extend(["--containerd-address".to_owned(), socket.clone()]);
    solo.start()?;
    solo.deploy()?;
    solo.check("ask")?;
    let before = solo.standing()?;
    let address = text(&solo.kubectl.get(&["pod", "web"])?, "/status/podIP").to_owned();
    solo.stop()?;
    ensure!(solo.answers(&address), "the pod has ended with the agent");
    await_until("DNS without the agent", PODS_DEADLINE, || {
        solo.here(&["python3", "-c", LOOK_UP_WEB, DNS_ADDRESS]).map(Some)
    })?;
    ensure!(solo.network()?.iter().any(|line| line.contains("table ip quorate")), "{:?}", solo.network()?);
    solo.start()?;
    solo.check("ask-again")?;
    ensure!(solo.standing()? == before, "after a restart of the agent: {:?}, before: {before:?}", solo.standing()?);
    solo.kubectl.run(&["delete", "pods", "--all", "--grace-period=1", "--timeout=60s"])?;
    await_true("the runtime to hold no pod", PODS_DEADLINE, || {
        Ok(solo.here(&["ctr", "-a", &socket, "-n", "k8s.io", "containers", "list", "-q"])?.is_empty())
    })?;
    solo.stop()?;
    // Nothing is left that would need it.
    host.stop()?;
    solo.ensure_gone()
}

/// As a machine's own containerd is: with directories of its own for CNI, and a sandbox image that must be there.
fn start_containerd(solo: &Solo) -> Result<Process> {
    let dir = solo.dir.join("host");
    std::fs::create_dir_all(&dir)?;
    let at = |name: &str| dir.join(name).display().to_string();
    let config = format!(
        "version = 2\nroot = {root:?}\nstate = {state:?}\n[grpc]\naddress = {socket:?}\n\
         [plugins.\"io.containerd.internal.v1.opt\"]\npath = {opt:?}\n\
         [plugins.\"io.containerd.grpc.v1.cri\"]\nsandbox_image = \"docker.io/quorate/pause:1\"\n\
         restrict_oom_score_adj = true\nstream_server_address = \"127.0.0.1\"\n\
         [plugins.\"io.containerd.grpc.v1.cri\".cni]\nbin_dir = {bin:?}\nconf_dir = {conf:?}\n",
        root = at("root"),
        state = at("state"),
        socket = at("c.sock"),
        opt = at("opt"),
        bin = at("cni/bin"),
        conf = at("cni/net.d"),
    );
    std::fs::write(dir.join("config.toml"), config)?;
    let mut command = Command::new(&solo.prefix[0]);
    command.args(&solo.prefix[1..]).arg("containerd").arg("--config").arg(dir.join("config.toml"));
    let process = Process::spawn("host-containerd", &solo.dir, command)?;
    await_true("the containerd of the machine", START_DEADLINE, || {
        Ok(solo.here(&["ctr", "-a", &at("c.sock"), "version"]).is_ok())
    })?;
    Ok(process)
}
