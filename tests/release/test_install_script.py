"""Tests of packaging/install.sh, on a fake machine and against an HTTP server on loopback.

The comments name the reports of k3s, k0s and RKE2 that a test comes from.
"""

import functools
import tempfile
import threading
import unittest
from http.server import HTTPServer, SimpleHTTPRequestHandler
from pathlib import Path

from fake_machine import APT, SCRIPT, TOKEN, Machine, publish

TARBALL = "quorate-1.0.0-linux-amd64.tar.gz"
JOIN = ("node", "--join", "10.0.0.7:6443,10.0.0.8:6443")


class QuietHandler(SimpleHTTPRequestHandler):
    def log_message(self, format: str, *arguments: object) -> None:
        """The tests' output has only failures."""


class InstallScript(unittest.TestCase):
    def setUp(self) -> None:
        self.folder = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.machine = Machine(self.folder)
        self.release = self.folder / "the release"
        self.source = str(self.release)
        publish(self.release, "1.0.0")

    def serve(self) -> None:
        server = self.enterContext(HTTPServer(("127.0.0.1", 0), functools.partial(QuietHandler, directory=str(self.release))))
        threading.Thread(target=server.serve_forever, args=[0.01], daemon=True).start()
        self.addCleanup(server.shutdown)
        self.source = f"http://127.0.0.1:{server.server_port}/"

    def install(self, *words: str, umask: int = 0o022, **variables: str) -> str:
        status, output = self.machine.run("--from", self.source, *words, script=None, umask=umask, **variables)
        self.assertEqual(status, 0, output)
        return output

    def refused(self, reason: str, *words: str, **variables: str) -> None:
        """The script fails with the reason, and changes nothing."""
        before = self.machine.files()
        status, output = self.machine.run("--from", self.source, *words, script=None, umask=0o022, **variables)
        self.assertRegex(output.splitlines()[-1], f"^install: .*{reason}")
        self.assertNotIn(TOKEN, output)
        self.assertEqual((status, self.machine.files(), self.machine.changes_to_services()), (1, before, []))

    def settings(self, file: str) -> list[str]:
        return [line for line in self.machine.files()[f"etc/quorate/{file}"][1].splitlines() if not line.startswith("#")]

    def test_a_server_from_a_url(self) -> None:
        self.serve()
        self.machine.add(APT)
        self.machine.write("var/lib/quorate/kubeconfig", "")
        self.install("server", FAKE_STALE_LISTS="1")

        expected = ['name: "host-a"', 'listen: "10.0.0.1:6443"', 'listen-peer: "10.0.0.1:2380"']
        expected += ['initial-members: ["host-a=10.0.0.1:2380"]', f"kubeconfig: {self.machine.root}/var/lib/quorate/kubeconfig"]
        self.assertEqual(self.settings("server.yaml"), expected)
        self.assertEqual(self.settings("node.yaml"), ['join: ["10.0.0.1:6443"]', 'name: "host-a"', 'node-address: "10.0.0.1"'])
        self.assertEqual(self.machine.changes_to_services(), ["enable quorate", "start quorate", "enable quorate-node", "restart quorate-node"])
        self.assertEqual((self.machine.state / "quorate-node").read_text(), f"QUORATE_TOKEN={TOKEN}\n")
        self.assertIn("usr/bin/quorate", self.machine.files())

    def test_the_package_needs_no_network_and_may_hold_the_node_s_images(self) -> None:
        self.machine.add(APT)
        archive = f"{self.machine.root}/usr/bin/quorate"
        self.install("server", "--image-archives", archive, FAKE_OFFLINE="1")
        self.assertEqual(self.settings("node.yaml")[3:], [f"image-archives: [{archive}]"])

    def test_a_wrong_address_or_archive_writes_no_settings(self) -> None:
        self.install()
        self.refused("10.0.0.9 is not an address of this machine", "server", "--address", "10.0.0.9")
        self.refused("there is no file /missing.tar", "server", "--image-archives", "/missing.tar")

    # k3s 13846: a machine had only IPv6.
    def test_a_server_on_ipv6(self) -> None:
        for _ in range(2):
            self.install("server", "--address=fd00::1", "--name=a")
            self.assertEqual(self.settings("node.yaml"), ['join: ["[fd00::1]:6443"]', 'name: "a"', 'node-address: "fd00::1"'])
            self.assertEqual(self.settings("server.yaml")[-2:], ['cluster-cidr: "fd00:10:244::/56"', 'service-cidr: "fd00:10:96::/112"'])

    def test_a_node_takes_an_address(self) -> None:
        self.install(*JOIN, "--address", "10.0.0.1", QUORATE_TOKEN=TOKEN)
        self.assertEqual(self.settings("node.yaml")[2:], ['node-address: "10.0.0.1"'])
        self.refused("does not have 'node-address: fd00::1'", *JOIN, "--address", "fd00::1")

    # RKE2 7978: a name with an underscore failed without a word.
    def test_an_invalid_host_name_is_refused_and_can_be_replaced(self) -> None:
        self.refused('invalid node name "my_host"', "server", FAKE_HOST="my_host")
        self.refused('invalid node name "my_host"', *JOIN, FAKE_HOST="my_host", QUORATE_TOKEN=TOKEN)
        for name in ("a-", "a..b", "a" * 64):
            self.refused("invalid node name", "server", "--name", name)
        self.install("server", "--name", "a.b", FAKE_HOST="my_host")

    # k3s 60: what was left of another Kubernetes held a port.
    def test_a_port_in_use_writes_no_settings(self) -> None:
        self.install()
        for port in ("6443", "2380", "10250"):
            self.refused(f"port {port} is in use", "server", FAKE_PORT=port)
        self.refused("port 10250 is in use", *JOIN, FAKE_PORT="10250", QUORATE_TOKEN=TOKEN)

        self.install("server")
        self.install("server", FAKE_PORT="6443")

    # RKE2 737 and 3001: nothing started after a reboot.
    def test_a_separate_usr_local_gets_a_warning(self) -> None:
        self.assertNotIn("warning", self.install())
        self.assertIn("systemd may not find the units at boot", self.install("--upgrade", FAKE_MOUNT="1"))

    def test_a_masked_unit_is_named(self) -> None:
        status, output = self.machine.run("--from", self.source, "server", FAKE_MASKED="quorate")
        self.assertRegex(output, "install: cannot enable quorate.service;.*unmask")
        self.assertEqual(status, 1)
        self.install("server")

    def test_upgrade_replaces_another_build_of_the_same_version(self) -> None:
        self.install()
        publish(self.release, "1.0.0", "echo quorate 1.0.0+later")
        self.install("--upgrade")
        self.assertIn("later", self.machine.files()["usr/local/bin/quorate"][1])

    def test_a_binary_that_the_user_installed_is_replaced_only_by_upgrade(self) -> None:
        self.install()
        (self.machine.root / "usr/local/lib/systemd/system/quorate.service").unlink()
        self.refused("was installed without its units.*add --upgrade")
        self.install("--upgrade")

    def test_a_second_run_removes_the_token_of_a_node_that_joined_late(self) -> None:
        self.machine.run("--from", self.source, *JOIN, "--timeout", "0", QUORATE_TOKEN=TOKEN, FAKE_STUCK="quorate-node")
        (self.machine.state / "quorate-node").touch()

        self.install(*JOIN, QUORATE_TOKEN="an.other.token")
        self.assertEqual(self.settings("node.env"), [f"QUORATE_TOKEN={TOKEN}"])
        self.install(*JOIN, QUORATE_TOKEN=TOKEN)
        self.assertEqual((self.settings("node.env"), self.machine.changes_to_services()), ([], []))

    def test_without_apt_the_tarball_is_installed_whatever_the_umask(self) -> None:
        self.install(umask=0o077)
        modes = {path: mode for path, (mode, _) in self.machine.files().items()}
        self.assertEqual(modes, {"usr/local/bin/quorate": 0o755, "usr/local/lib/systemd/system/quorate.service": 0o755})
        self.assertEqual((self.machine.root / "usr/local/bin").stat().st_mode & 0o777, 0o755)
        self.assertEqual(self.machine.changes_to_services(), [])

    def test_a_damaged_download_changes_nothing(self) -> None:
        self.serve()
        (self.release / TARBALL).write_bytes((self.release / TARBALL).read_bytes()[:-1])
        self.refused(f"the checksum of {TARBALL} is .*; nothing was changed", "server")

    # k3s 937 and 6874: the script ended without a word. k3s 740 and RKE2 213: several checksums matched.
    def test_a_wrong_source_is_named(self) -> None:
        self.serve()
        sums = self.release / "SHA256SUMS"
        (self.release / TARBALL).unlink()
        self.refused(f"cannot get {self.source}{TARBALL};")
        sums.write_text(sums.read_text() + sums.read_text().replace("1.0.0", "0.9.0"))
        self.refused("lists 2 tarballs for amd64")
        sums.write_text("<html>Sign in to this network</html>")
        self.refused("lists 0 tarballs for amd64")
        sums.unlink()
        self.refused(f"cannot get {self.source}SHA256SUMS;")

    def test_a_script_that_is_cut_off_does_nothing(self) -> None:
        script = SCRIPT.read_bytes().rstrip()
        for length in [*range(0, len(script), 499), *range(len(script) - 16, len(script))]:
            self.machine.run("--from", self.source, "server", script=script[:length])
            self.assertEqual((self.machine.log.read_text(), self.machine.files()), ("", {}), length)

    # k3s 1227: a second run lost the user's settings. k0s 928: a second run failed.
    def test_a_second_run_leaves_a_running_member_alone(self) -> None:
        self.install("server")
        self.machine.write("etc/quorate/server.yaml", "name: edited\nlisten: 10.0.0.1:7443\n")
        before = self.machine.files()

        self.install("server", "--address", "10.0.0.1")
        self.assertEqual((self.machine.files(), self.machine.changes_to_services()), (before, []))
        # k0sctl 302: changed options were ignored in silence.
        self.refused("server.yaml exists and does not have 'listen: 10.0.0.11'", "server", "--address", "10.0.0.11")
        self.refused("node.yaml exists and does not have 'join: ", *JOIN)

    def test_another_version_needs_a_flag_and_restarts_nothing(self) -> None:
        self.install("server")
        publish(self.release, "1.1.0")
        self.refused("Quorate 1.0.0 is installed, .* has 1.1.0; add --upgrade", "server")

        with (self.machine.root / "usr/local/bin/quorate").open() as running:
            self.install("server", "--upgrade")
            self.assertIn("1.0.0", running.read())
        self.assertIn("1.1.0", self.machine.files()["usr/local/bin/quorate"][1])
        self.assertEqual(self.machine.changes_to_services(), [])

    def test_a_program_that_cannot_run_replaces_none(self) -> None:
        self.install()
        publish(self.release, "1.1.0", "exit 127")
        self.refused("does not run on this machine", "--upgrade")

    def test_a_full_disk_keeps_no_partial_file(self) -> None:
        self.install()
        publish(self.release, "1.1.0")
        real = (self.machine.programs / "cp").rename(self.folder / "cp")
        self.machine.add({"cp": f'case $2 in *.service.new) echo half >"$2"; exit 1 ;; esac; exec "{real}" "$@"'})
        self.refused("cannot write below", "--upgrade")

    def test_an_installation_keeps_its_method(self) -> None:
        self.install()
        self.machine.add(APT)
        self.assertIn("is installed already", self.install())

        (self.machine.root / "usr/local/bin/quorate").unlink()
        self.install()
        self.refused("the package is installed", "--tarball")
        self.assertIn("installed Quorate 1.0.0 from", self.install(FAKE_STATUS="half-configured"))

    def test_existing_members_and_nodes_are_not_taken_over(self) -> None:
        self.install(*JOIN, QUORATE_TOKEN=TOKEN)
        self.refused("a node of another cluster", "server")
        self.machine.write("var/lib/quorate/store/CURRENT", "")
        self.refused("has a member already", "server")

    def test_a_member_with_its_own_settings_gets_no_node(self) -> None:
        self.machine.write("etc/quorate/server.yaml", "name: b\n")
        self.install("server")
        self.assertEqual((self.settings("server.yaml"), self.machine.changes_to_services()), (["name: b"], ["enable quorate", "start quorate"]))

    # k3s 6879 and 11808: the script hung while a node could not join. k3s 389 and k3s-ansible 356: all users could read credentials.
    def test_a_join_that_fails_is_reported_and_can_be_repeated(self) -> None:
        self.machine.write("etc/quorate/node.env", "HTTPS_PROXY=http://proxy.invalid")
        words = ("--from", self.source, *JOIN, "--timeout", "0")
        status, output = self.machine.run(*words, umask=0, QUORATE_TOKEN="a.wrong.token", FAKE_STUCK="quorate-node")
        self.assertRegex(output, "the last line of the log\ninstall: quorate-node.service is not ready after 0 s")
        self.assertEqual(status, 1)
        self.assertEqual(self.machine.files()["etc/quorate/node.env"], (0o600, "HTTPS_PROXY=http://proxy.invalid\nQUORATE_TOKEN=a.wrong.token\n"))
        self.assertNotIn("a.wrong.token", output + self.machine.log.read_text())

        (self.folder / "token").write_text(f"{TOKEN}\r\n")
        output = self.install(*JOIN, "--token-file", str(self.folder / "token"), token="exported by the caller")
        self.assertEqual((self.machine.state / "quorate-node").read_text(), f"HTTPS_PROXY=http://proxy.invalid\nQUORATE_TOKEN={TOKEN}\n")
        self.assertEqual(self.settings("node.yaml"), ['join: ["10.0.0.7:6443", "10.0.0.8:6443"]', 'name: "host-a"'])
        self.assertEqual(self.settings("node.env"), ["HTTPS_PROXY=http://proxy.invalid"])
        self.assertNotIn(TOKEN, output + self.machine.log.read_text())

    def test_a_node_from_a_launch_template_keeps_its_options_as_text(self) -> None:
        identifier = "azure:///subscriptions/0/resourceGroups/my_group(1)/providers/Microsoft.Compute/virtualMachines/a"
        words = [*JOIN, "--zone", "1e3", "--labels", "pool=no,node.kubernetes.io/spot=", "--labels=topology.kubernetes.io/region=eu"]
        words += ["--register-with-taints", "pool=no:NoSchedule,pool:NoExecute", "--provider-id", identifier, "--cloud-provider", "external"]
        self.install(*words, QUORATE_TOKEN=TOKEN)
        expected = [
            'zone: "1e3"',
            'labels: ["pool=no", "node.kubernetes.io/spot=", "topology.kubernetes.io/region=eu"]',
            'register-with-taints: ["pool=no:NoSchedule", "pool:NoExecute"]',
            f'provider-id: "{identifier}"',
            'cloud-provider: "external"',
        ]
        self.assertEqual(self.settings("node.yaml")[2:], expected)

        before = self.machine.files()
        self.install(*words, QUORATE_TOKEN=TOKEN)
        self.assertEqual((self.machine.files(), self.machine.changes_to_services()), (before, []))
        for option, other in (("zone", "b"), ("labels", "pool=no"), ("register-with-taints", "a:NoExecute"), ("provider-id", "b")):
            self.refused(f"node.yaml exists and does not have '{option}: {other}'", *JOIN, f"--{option}", other)

    def test_a_server_shares_its_zone_with_its_node(self) -> None:
        self.install("server", "--zone", "a")
        self.assertEqual([self.settings(file)[-1] for file in ("server.yaml", "node.yaml")], ['zone: "a"'] * 2)

        self.refused("does not have 'cloud-provider: external'", "server", "--cloud-provider", "external")
        (self.machine.root / "etc/quorate/node.yaml").unlink()
        self.refused("no node is added", "server", "--labels", "a=b")

    def test_what_the_node_would_refuse_is_not_written(self) -> None:
        for option, values in {
            "--zone": ("a b", "a-", "a\ntoken: b", "x" * 64),
            "--labels": ("pool", "a=b,", 'a=b"]', "A/b=c", "a=$(id)"),
            "--register-with-taints": ("a=b", "a:Never", ":NoSchedule"),
            "--provider-id": ('a"', "a\\n", "a #b"),
            "--cloud-provider": ("aws",),
        }.items():
            for value in values:
                self.refused(f"invalid {option}", "server", option, value)

        self.refused("--zone needs a value", "server", "--zone", "")
        self.refused("need the word server or node", "--zone", "a")
        self.refused("may not give itself the label node-role.kubernetes.io/worker;", "server", "--labels", "node-role.kubernetes.io/worker=")
        self.refused("a is given twice", "server", "--labels", "a=b", "--labels", "a=c")
        self.refused("a:NoExecute is given twice", "server", "--register-with-taints", "a=b:NoExecute,a:NoExecute")

    def test_bad_input_is_refused_before_anything_changes(self) -> None:
        self.assertRegex(self.machine.run("server")[1], "^install: --from is missing;")
        self.refused("ps shows a command line", *JOIN, f"--token={TOKEN}")
        self.refused("expected server, node or an option", *JOIN, TOKEN)
        self.refused("a node needs a token", *JOIN)
        self.refused("cannot read the token file", *JOIN, "--token-file", "/missing")
        self.refused("a node needs --join", "node", QUORATE_TOKEN=TOKEN)
        self.refused("10.0.0.7 has no port", "node", "--join", "10.0.0.7", QUORATE_TOKEN=TOKEN)
        self.refused("invalid --join", "node", "--join", "https://10.0.0.7:6443", QUORATE_TOKEN=TOKEN)
        # k3s 3355: values were expanded by a shell.
        self.refused("the form ID.SECRET.HASH", *JOIN, QUORATE_TOKEN="abcdef.0123456789abcdef")
        self.refused("invalid token", *JOIN, QUORATE_TOKEN="a\nB=$(id)")
        self.refused("invalid --name", "server", "--name", "a: b")
        self.refused("--name needs a value", "server", "--name")
        self.refused("--join and --token-file need the word node", "--join", "10.0.0.7:6443")
        self.refused("unknown option --zoen", "server", "--zoen", "a")
        self.refused("a.tar is a relative path", "server", "--image-archives", "a.tar")

    def test_an_unfit_machine_is_refused_before_anything_changes(self) -> None:
        self.refused("needs root", FAKE_UID="1000")
        self.refused("no release for riscv64", FAKE_MACHINE="riscv64")
        # k3s 13273: the script installed a program that the machine could not run.
        self.refused("a 32-bit system", FAKE_MACHINE="aarch64", FAKE_BITS="32")
        (self.machine.programs / "runc").unlink()
        self.refused("a node needs runc", "server")
        (self.machine.root / "run/systemd/system").rmdir()
        self.refused("systemd is not running", "server")


if __name__ == "__main__":
    unittest.main()
