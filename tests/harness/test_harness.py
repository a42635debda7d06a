"""Unit tests of this package, which need openssl but not root: python3 -B tests/harness/test_harness.py"""

import base64
import http.server
import json
import signal
import ssl
import subprocess
import sys
import tempfile
import threading
import unittest
from contextlib import closing
from pathlib import Path
from unittest import mock

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))

from harness import namespaces
from harness.api import Api, RequestFailed, send
from harness.commands import CommandFailed, attempt, run, running, spawn, succeeds
from harness.waiting import Waiter

DEADLINE = 60


class Echo(http.server.BaseHTTPRequestHandler):
    """Answers with the status in the path, and with the request's content type and body."""

    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers["Content-Length"])).decode()
        self.send_response_only(int(self.path[1:]))
        self.end_headers()
        self.wfile.write(json.dumps([self.headers["Content-Type"], body]).encode())

    do_PATCH = do_POST


class Harness(unittest.TestCase):
    def setUp(self) -> None:
        self.folder = Path(self.enterContext(tempfile.TemporaryDirectory()))

    def serve(self, tls: ssl.SSLContext | None = None) -> str:
        server = self.enterContext(http.server.HTTPServer(("127.0.0.1", 0), Echo))
        if tls:
            server.socket = tls.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever, args=[0.01]).start()
        self.addCleanup(server.shutdown)
        return f"127.0.0.1:{server.server_port}"

    def test_commands_return_their_output_or_fail_with_it(self) -> None:
        self.assertEqual(run("head", "-c", 2, stdin="abc"), "ab")
        self.assertEqual([succeeds("grep", "a", stdin=text) for text in "ab"], [True, False])
        self.assertIsNone(attempt("true", show_stderr=True).stderr)
        self.assertRaises(subprocess.TimeoutExpired, run, "sleep", DEADLINE, timeout=0.01)
        with self.assertRaisesRegex(CommandFailed, "^sh exited with 3: out\nerr$"):
            run("sh", stdin="echo out; echo err >&2; exit 3")

    def test_a_log_is_replaced_or_appended_to(self) -> None:
        for append, expected in [(False, "a\nb\n"), (True, "a\nb\na\nb\n"), (False, "a\nb\n")]:
            spawn(self.folder / "log", "sh", "-c", "echo a; echo b >&2", append=append).wait()
            self.assertEqual((self.folder / "log").read_text(), expected)

    def test_a_process_is_killed_when_its_block_fails(self) -> None:
        with self.assertRaises(KeyError), running(self.folder / "log", "sleep", DEADLINE) as process:
            raise KeyError
        self.assertEqual(process.returncode, -signal.SIGKILL)

    def test_a_wait_retries_only_what_it_tolerates(self) -> None:
        until = Waiter(DEADLINE, pause=0, tolerate=(OSError,))
        self.assertEqual(until("a pod", mock.Mock(side_effect=[None, OSError(), [], "web"])), "web")
        self.assertRaises(KeyError, until, "a pod", mock.Mock(side_effect=[KeyError(), "web"]))

    def test_a_wait_ends_at_its_deadline_with_the_last_result(self) -> None:
        clock = self.enterContext(mock.patch("harness.waiting.time"))
        clock.monotonic.side_effect = [10, 14, 15]

        with self.assertRaisesRegex(AssertionError, "^not within 5 s: a pod; last seen OSError: refused$"):
            Waiter(5, tolerate=(OSError,))("a pod", mock.Mock(side_effect=[None, OSError("refused")]), pause=2)
        clock.sleep.assert_called_once_with(2)

    def test_a_request_must_succeed_unless_it_is_unchecked(self) -> None:
        api = Api(self.serve(), DEADLINE)
        self.assertEqual(api.call("PATCH", "/200", {}), ["application/merge-patch+json", "{}"])

        with self.assertRaises(RequestFailed) as failure:
            api.call("POST", "/409")
        self.assertEqual(failure.exception.status, 409)

        with closing(api.connect()) as connection:
            self.assertEqual(json.load(send(connection, "POST", "/409", check=False)), ["application/json", ""])

    def test_a_kubeconfig_in_yaml_or_json_gives_mutual_tls(self) -> None:
        certificate = self.folder / "certificate"
        key = self.folder / "key"
        flags = "-x509 -newkey ed25519 -nodes -subj /CN=test -addext subjectAltName=IP:127.0.0.1"
        run("openssl", "req", *flags.split(), "-out", certificate, "-keyout", key)

        tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH, cafile=certificate)
        tls.verify_mode = ssl.CERT_REQUIRED
        tls.load_cert_chain(certificate, key)

        files = {"certificate-authority": certificate, "client-certificate": certificate, "client-key": key}
        fields = {f"{name}-data": base64.b64encode(file.read_bytes()).decode() for name, file in files.items()}
        fields["server"] = f"https://{self.serve(tls)}"
        for text in [json.dumps(fields), "\n".join(f"{name}: {value}" for name, value in fields.items())]:
            self.assertEqual(Api.from_kubeconfig(text, DEADLINE).call("POST", "/201", 1), ["application/json", "1"])
        self.assertRaisesRegex(LookupError, "has no server", Api.from_kubeconfig, "", DEADLINE)

    def test_only_the_named_cgroups_are_removed(self) -> None:
        self.enterContext(mock.patch.object(namespaces, "CGROUP_ROOT", self.folder))
        for name in ["lab/pod", "cpu/lab/pod", "cpu/lab-2"]:
            (self.folder / name).mkdir(parents=True)

        self.assertTrue(namespaces.remove_cgroups("lab"))
        self.assertEqual(sorted(self.folder.rglob("*")), [self.folder / "cpu", self.folder / "cpu/lab-2"])


if __name__ == "__main__":
    unittest.main()
