"""Two ready scenarios pass, one that is too strict stops and fails, and bad input is refused. As root: short.py PROGRAMS"""

import json
import shutil
import subprocess
import tempfile
from pathlib import Path
from xml.etree import ElementTree

from scenarios import CHAOS, EXAMPLES, HERE, build_images, run_tests, scenario

NOBODY = 65534


def leader_loss():
    build_images()
    assert scenario(EXAMPLES / "leader-loss.yaml", 0).endswith("violations: 0\n")


def split_brain():
    with tempfile.TemporaryDirectory() as folder:
        scenario(EXAMPLES / "split-brain.yaml", 0, "--report", f"{folder}/report.json")
        report = json.loads(Path(folder, "report.json").read_text())
    assert len({leader["member"] for leader in report["leaders"]}) > 1, report["leaders"]
    assert any("error" in request for request in report["loads"][1]["requests"]), "the minority acknowledged every write"


def too_strict():
    with tempfile.TemporaryDirectory() as folder:
        output = scenario(HERE / "too-strict.yaml", 1, "--report", f"{folder}/report.xml")
        cases = ElementTree.parse(f"{folder}/report.xml").findall("testsuite/testcase")
    assert [(case.get("name"), case[0].tag) for case in cases] == [
        ("the run completes", "failure"),
        ("no acknowledged write is lost", "system-out"),
        ("writes: requests are good again within 1ms", "failure"),
        ("fault 1 takes effect: pause leader for 600s", "skipped"),
        ("fault 2 takes effect: kill follower for 1s", "skipped"),
    ], output
    assert "CUT SHORT  fault 1" in output and "NOT INJECTED  fault 2" in output and "had not recovered" not in cases[0][0].text, output
    assert 'stopping: "writes: requests are good again within 1ms" has failed' in output, output
    assert output.endswith("violations: 2\n"), output


def bad_input():
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        folder.chmod(0o755)
        program = shutil.copy(CHAOS, folder)
        (folder / "pod.yaml").write_text("apiVersion: v1\nkind: Pod\nmetadata: {name: a}\nspec:\n  containers:\n  - image: shop/web:2\n")
        for rest, flags, beginning in [
            ("", [], "s.yaml:2: building a topology needs root; run this with sudo"),
            ("manifests: [pod.yaml]", [], "pod.yaml:6: image shop/web:2 is in no archive"),
            ("manifests: [none.yaml]", [], "s.yaml:3: there is no file none.yaml"),
            ("images: [pod.yaml]", [], f"s.yaml:3: {folder}/pod.yaml holds no named image"),
            ("expect: [readyReplicas: {pods: a=b, atLeast: 1}]", [], "s.yaml:3: no pod of the manifests in default matches a=b"),
            ("lod: []", [], 's.yaml:3: unknown key "lod"'),
            ("", ["--report", "report.pdf"], "unknown format of the report report.pdf"),
        ]:
            (folder / "s.yaml").write_text(f"faults: [{{kill: leader, for: 1s}}]\ntopology: {{}}\n{rest}")
            words = [program, "scenario", "s.yaml", "--binary", program, *flags]
            done = subprocess.run(words, cwd=folder, user=NOBODY, capture_output=True, text=True, check=False)
            assert done.returncode == 1 and done.stderr.startswith(f"quorate-chaos: {beginning}"), done


run_tests(bad_input, too_strict, split_brain, leader_loss)
