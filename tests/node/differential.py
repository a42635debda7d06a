"""What a workload sees of the pods of pods.yaml: `differential.py SIDE LOG-DIR` prints it, one fact per line."""

import json
import re
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from harness.commands import succeeds
from rig import DEADLINE, PODS, TRACE, Rig, sh, until

# What differs between any two runs.
NOISE = [
    (r"[0-9a-f]{64}", "ID"),
    (r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}", "UID"),
    (r"10\.244\.\d+\.\d+", "POD-IP"),
    (r"kube-api-access-\w+", "kube-api-access"),
    (r"back-off \w+", "back-off TIME"),
    (r"\d{4}-\d\d-\d\dT[\d:.]+Z", "TIME"),
]
LOG_QUERIES = ["", "tailLines=1", "limitBytes=6", "timestamps=true&tailLines=2", "previous=true"]


def state(states):
    for kind, details in states.items():
        return " ".join([kind, *(f"{key}={details[key]!r}" for key in ("reason", "exitCode", "message") if key in details)])
    return "none"


def status_facts(status):
    yield f"phase {status['phase']} {status.get('reason', '')} {status.get('message', '')}"
    for condition in status.get("conditions", []):
        yield "condition " + " ".join(condition.get(key, "") for key in ("type", "status", "reason", "message"))
    for own in status.get("initContainerStatuses", []) + status.get("containerStatuses", []):
        yield f"container {own['name']} ready={own['ready']} started={own.get('started')} restarts={own['restartCount']}"
        yield f"container {own['name']} state {state(own['state'])}"
        yield f"container {own['name']} last state {state(own['lastState'])}"


def events(rig, name):
    items = rig.ask("GET", f"/api/v1/namespaces/default/events?fieldSelector=involvedObject.name={name}")["items"]
    return {f"event {item['type']} {item['reason']} {item['message']!r}" for item in items}


def sorted_options(line):
    """The kubelet writes the options of resolv.conf in random order."""
    first, *rest = line.split(" ")
    return " ".join([first, *sorted(rest)]) if first == "options" else line


def settled(pod):
    """The pod, unless it has finished and its sandbox is still reported as ready; the kubelet can report the phase first."""
    ready = {own["type"] for own in pod["status"].get("conditions", []) if own["status"] == "True"}
    return None if pod["status"]["phase"] in ("Succeeded", "Failed") and "PodReadyToStartContainers" in ready else pod


def observe(rig, name):
    """The annotations say what to wait for: `until` for kubectl wait, `event` for a reason, and `delete` for the pod's end."""
    notes = rig.ask("GET", f"{PODS}/{name}")["metadata"]["annotations"]
    if "event" in notes:
        until(f"{notes['event']} on {name}", lambda: any(f" {notes['event']} " in own for own in events(rig, name)))
    command = ["kubectl", "wait", f"pod/{name}", f"--for={notes['until']}", f"--timeout={DEADLINE}s", "-o", "json"]
    pod = json.loads(sh(*command))
    pod = settled(pod) or until(f"the sandbox of {name} is stopped", lambda: settled(rig.ask("GET", f"{PODS}/{name}")))
    facts = list(status_facts(pod["status"]))
    for query in LOG_QUERIES if "logs" in notes else []:
        with rig.send("GET", f"{PODS}/{name}/log?container=c&{query}") as response:
            text = response.read().decode()
        facts.append(f"log?{query} {response.status} {json.loads(text)['message'] if response.status >= 300 else text!r}")
    if "delete" in notes:
        sh("kubectl", "delete", "pod", name)
    if (TRACE / name).exists():
        lines = [sorted_options(line) for line in (TRACE / name).read_text().splitlines()]
        # Probes repeat, and the order of their headers means nothing.
        lines = sorted(set(lines)) if "unordered" in notes else [f"{number:02} {line}" for number, line in enumerate(lines)]
        facts += [f"trace {line}" for line in lines]
    return facts


def observe_or_say(rig, name):
    try:
        return observe(rig, name)
    except AssertionError:
        return ["NEVER got there", *status_facts(rig.ask("GET", f"{PODS}/{name}")["status"])]


def main(side, logs):
    with Rig(side, logs) as rig:
        created = sh("kubectl", "create", "-f", Path(__file__).with_name("pods.yaml"), "-o", "name").split()
        names = [name.removeprefix("pod/") for name in created if name.startswith("pod/")]
        with ThreadPoolExecutor(len(names)) as pool:
            seen = dict(zip(names, pool.map(lambda name: observe_or_say(rig, name), names)))
        lines = set()
        for name, facts in seen.items():
            for fact in facts + list(events(rig, name)):
                for pattern, word in NOISE:
                    fact = re.sub(pattern, word, fact)
                lines.add(f"{name}: {fact.strip()}")
        print("\n".join(sorted(lines)))
        succeeds("kubectl", "delete", "pods", "--all", "--now")


main(*sys.argv[1:])
