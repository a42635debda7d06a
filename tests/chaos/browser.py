"""The report of a real run in headless Chromium. As root: browser.py PROGRAMS"""

import html
import json
import os
import re
import shutil
import subprocess
import tempfile
from pathlib import Path

from scenarios import DEADLINE, HERE, run_tests, scenario

FLAGS = "--headless --disable-gpu --disable-quic --no-first-run --disable-background-networking --disable-component-update --disable-sync"
# The report runs no script, so a page around it measures what Chromium has laid out.
INSPECTOR = """<!DOCTYPE html><iframe src="report.html" width="1200" height="900" onload="
  const page = this.contentDocument, all = selector => [...page.querySelectorAll(selector)];
  const box = element => element.getBoundingClientRect(), texts = selector => all(selector).map(element => element.textContent);
  const overlap = (one, other) => box(one).left < box(other).right && box(other).left < box(one).right;
  document.querySelector('pre').textContent = JSON.stringify({
    title: page.title, description: texts('#description'), foreign: all('script, b, [src], [href]').length,
    loaded: this.contentWindow.performance.getEntriesByType('resource').length,
    results: texts('#verdicts tbody .badge'), counterexample: texts('#verdicts tbody tr:last-child td')[2],
    faults: texts('#faults tbody .badge'), emptyExcerpts: texts('#excerpts pre').filter(text => !text).length,
    lanes: texts('#timeline .lane'), bands: all('#timeline .band').filter(band => box(band).width > 50).length,
    errorsInBand: all('#timeline rect.error').some(error => overlap(error, all('.band')[0])),
    latencies: all('#timeline .latency').length > 0, failovers: all('#failovers .failover').length > 0,
    leaderColour: this.contentWindow.getComputedStyle(all('rect.leader')[0]).fill,
    fits: page.documentElement.scrollWidth <= 1200, command: texts('#command')[0],
  })"></iframe><pre></pre>"""


def the_report_shows_a_failed_run():
    chromium = shutil.which("chromium") or shutil.which("chromium-browser")
    assert chromium, "install the package chromium"
    with tempfile.TemporaryDirectory() as folder:
        # An election ends within the default timeout, and the report must have failed requests to show.
        plan = Path(folder, "impatient.yaml")
        plan.write_text((HERE / "too-strict.yaml").read_text().replace("apiWrites:", "timeout: 100ms, apiWrites:"))
        scenario(plan, 1, "--report", f"{folder}/report.html", "--report", f"{folder}/report.json")
        report = json.loads(Path(folder, "report.json").read_text())
        Path(folder, "inspector.html").write_text(INSPECTOR)
        words = [chromium, *FLAGS.split(), *["--no-sandbox"] * (os.geteuid() == 0), f"--user-data-dir={folder}/profile"]
        words += ["--allow-file-access-from-files", "--dump-dom", f"file://{folder}/inspector.html"]
        page = subprocess.run(words, capture_output=True, text=True, check=True, timeout=DEADLINE).stdout
    seen = json.loads(html.unescape(re.findall(r"<pre>(.*)</pre>", page)[0]))
    assert "<script>" in report["description"] and report["command"].endswith("--seed=1")
    assert seen == {
        "title": "too-strict: failed",
        "description": [report["description"]],
        "foreign": 0,
        "loaded": 0,
        "results": ["failed", "passed", "failed"],
        "counterexample": report["verdicts"][2]["detail"],
        "faults": ["cut short", "not injected"],
        "emptyExcerpts": 0,
        "lanes": ["member-1", "member-2", "member-3"],
        "bands": 1,
        "errorsInBand": True,
        "latencies": True,
        "failovers": True,
        "leaderColour": "rgb(37, 99, 201)",
        "fits": True,
        "command": report["command"],
    }, seen


run_tests(the_report_shows_a_failed_run)
