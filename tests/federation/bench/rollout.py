"""A bad image in the first of three stages, on the clusters a, b and c. Runs in a federation lab's directory.

Usage: rollout.py ROUNDS
"""

import json
import sys
import threading
import time

from placement import Connection, run, wait_for

CLUSTERS = ["a", "b", "c"]
DEADLINE_SECONDS = 10
GOOD = "quorate/probe:1"


class Images:
    """When each cluster's Deployment got each image, by watches."""

    def __init__(self) -> None:
        self.seen: list[tuple[float, str, str]] = []
        for name in CLUSTERS:
            threading.Thread(target=self.follow, args=[name], daemon=True).start()

    def follow(self, cluster: str) -> None:
        events = Connection(cluster, timeout=None).open("GET", "/apis/apps/v1/namespaces/shop/deployments?watch=true")
        for event in map(json.loads, events):
            image = event["object"]["spec"]["template"]["spec"]["containers"][0]["image"]
            self.seen.append((time.monotonic(), cluster, image))

    def arrival(self, image: str, since: float) -> float:
        def times() -> list[float]:
            return [at for at, cluster, seen in self.seen if at > since and (cluster, seen) == (CLUSTERS[0], image)]

        wait_for(f"{image} in the first stage", lambda: bool(times()))
        return times()[0]


def main(rounds: int) -> None:
    run("kubectl", "create", "namespace", "shop")
    run("quorate", "federation", "place", "shop")
    run("kubectl", "-n", "shop", "apply", "-f", "web.yaml")
    run("kubectl", "-n", "shop", "rollout", "status", "deployment/web")
    stages = [{"name": name, "clusters": {"names": [name]}} for name in CLUSTERS]
    rollout = {"stages": stages, "deadline": f"{DEADLINE_SECONDS}s", "onFailure": "Rollback"}
    patch = json.dumps({"spec": {"rollout": rollout}})
    run("kubectl", "-n", "shop", "patch", "placement/shop", "--type=merge", "-p", patch)
    run("quorate", "federation", "rollout", "status", "-n", "shop")
    images, delays = Images(), []
    for number in range(rounds):
        bad = f"missing:{number}"
        pods = {"spec": {"containers": [{"name": "web", "image": bad, "imagePullPolicy": "Never"}]}}
        run("kubectl", "-n", "shop", "patch", "deployment/web", "-p", json.dumps({"spec": {"template": pods}}))
        arrived = images.arrival(bad, 0)
        delays.append(images.arrival(GOOD, arrived) - arrived - DEADLINE_SECONDS)
    reached = {cluster for _, cluster, image in images.seen if image != GOOD}
    delays.sort()
    what = f"a bad image in stage 1 of 3: clusters reached; rolled back after its deadline, median and worst of {rounds}"
    print(f"| {what} | {len(reached)}; {delays[rounds // 2]:.1f} s, {delays[-1]:.1f} s |")


if __name__ == "__main__":
    main(int(sys.argv[1]))
