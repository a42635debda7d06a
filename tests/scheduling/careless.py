#!/usr/bin/env python3
"""A scheduler that checks nothing: it binds its pods to random nodes, and prints the status of each answer.

careless.py PORT NAMESPACE NAME POOL NODES, where PORT is that of `kubectl proxy`.
"""

import http.client
import json
import random
import sys
import time


def main(port: str, namespace: str, name: str, pool: str, nodes: str) -> None:
    connection = http.client.HTTPConnection("127.0.0.1", int(port))
    chance = random.Random(name)
    pods = f"/api/v1/namespaces/{namespace}/pods"
    while True:
        connection.request("GET", f"{pods}?fieldSelector=spec.schedulerName={name},spec.nodeName=")
        for pod in json.load(connection.getresponse())["items"]:
            own = pod["metadata"]["name"]
            binding = {"metadata": {"name": own}, "target": {"name": f"{pool}-{chance.randrange(int(nodes))}"}}
            connection.request("POST", f"{pods}/{own}/binding", json.dumps(binding), {"Content-Type": "application/json"})
            answer = connection.getresponse()
            print(answer.status, json.load(answer).get("message", ""), flush=True)
        time.sleep(0.05)


if __name__ == "__main__":
    main(*sys.argv[1:])
