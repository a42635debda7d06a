#!/usr/bin/env python3
"""Writes constraints-1.37.tsv from the /openapi/v2 of a kube-apiserver on standard input; README.md has the columns."""
import json
import sys

for name, schema in sorted(json.load(sys.stdin)["definitions"].items()):
    # The answer of /version is no message of the API.
    if name.endswith(".version.Info"):
        continue
    if "required" in schema:
        print(name, "required", ",".join(schema["required"]), sep="\t")
    for field, of in sorted(schema.get("properties", {}).items()):
        element = of.get("items") or of.get("additionalProperties") or of
        if "enum" in element:
            print(name, "enum", field, ",".join(element["enum"]), sep="\t")
    if "x-kubernetes-unions" in schema:
        print(name, "unions", json.dumps(schema["x-kubernetes-unions"], separators=(",", ":")), sep="\t")
