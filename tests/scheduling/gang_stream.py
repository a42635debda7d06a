#!/usr/bin/env python3
"""PRE-2: 60 gangs of 1 to 8 pods arrive interleaved, faster than 16 CPUs finish them: gang_stream.py

Every list of the pods is one revision of the store, and must show each gang whole or not at all. A gang finishes when it has
been seen bound: its pods are deleted.
"""

import json
import random
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from functools import partial

import objects
from harness.commands import run

POOL, CPUS, DEADLINE = "stream", 16, 100
# Nothing starts for so long although a gang fits: the scheduler has stalled.
STALL = 5

kubectl = partial(run, "kubectl", show_stderr=True)


def create(items):
    kubectl("create", "--validate=false", "-f", "-", stdin=json.dumps({"apiVersion": "v1", "kind": "List", "items": items}))


def main():
    draw = random.Random(117)
    sizes = {f"g{number}": draw.randint(1, 8) for number in range(60)}
    create(objects.nodes(POOL, "2", str(CPUS // 2)) + [group for name, size in sizes.items() for group in objects.group(name, size)])
    pods = [pod for name, size in sizes.items() for pod in objects.pods(POOL, name, size, "1")]
    draw.shuffle(pods)
    end, progress = time.monotonic() + DEADLINE, time.monotonic()
    namespace = kubectl("config", "view", "--minify", "-o", "jsonpath={..namespace}")
    with ThreadPoolExecutor() as pool:
        arrivals = pool.submit(create, pods)
        while sizes:
            assert time.monotonic() < end, f"unfinished: {sizes}"
            listed = json.loads(kubectl("get", "--raw", f"/api/v1/namespaces/{namespace}/pods"))["items"]
            present = Counter(pod["metadata"]["labels"]["app"] for pod in listed)
            bound = Counter(pod["metadata"]["labels"]["app"] for pod in listed if pod["spec"].get("nodeName"))
            assert all(count == sizes[name] for name, count in bound.items()), f"a part of a gang is bound: {bound}"
            assert bound.total() <= CPUS, bound
            if bound:
                kubectl("delete", "--raw", f"/api/v1/namespaces/{namespace}/pods?labelSelector=app+in+({','.join(bound)})")
                sizes = {name: size for name, size in sizes.items() if name not in bound}
            if bound or not any(present[name] == size for name, size in sizes.items()):
                progress = time.monotonic()
            assert time.monotonic() - progress < STALL, f"the nodes are empty, and no gang of {sizes} starts"
        arrivals.result()
    kubectl("delete", "nodes", "-l", f"pool={POOL}")
    print("60 of 60 gangs have finished")


main()
