"""Prints definitions as many and as large as those of well-known operators, one JSON object a line.

Like theirs, these grow by holding parts of a pod. The schemas of those come from standard input: /openapi/v3/api/v1.
"""
import json
import sys

SCHEMAS = json.load(sys.stdin)["components"]["schemas"]
DROPPED = ("$ref", "allOf", "x-kubernetes-unions")
# For each set: how many definitions hold which types. A PodSpec is 330 kB, a Container 55, an Affinity 35, a Probe 5.
SETS = {
    "cert-manager": [(3, ["Affinity"] * 4), (3, ["Probe"] * 3)],
    "prometheus-operator": [(6, ["PodSpec", "Container", "Container"]), (4, ["Container"])],
    "argo-cd": [(1, ["PodSpec"] * 2), (1, ["Container"] * 3), (1, ["Probe"] * 2)],
    "knative": [(3, ["Container"] * 2), (26, ["Probe"] * 2)],
    "crossplane": [(20, ["Container"]), (100, ["Probe"] * 4)],
}


def inlined(schema):
    own = {key: value for key, value in schema.items() if key not in DROPPED and "-patch-" not in key}
    if target := schema.get("allOf", [schema])[0].get("$ref"):
        own.pop("default", None)
        return inlined(SCHEMAS[target.rsplit("/", 1)[1]]) | own
    if "oneOf" in own:
        return {"x-kubernetes-int-or-string": True}
    if "enum" in own and own.get("default") == "":
        del own["default"]
    for key in own.keys() & {"items", "additionalProperties"}:
        own[key] = inlined(own[key])
    if "properties" in own:
        own["properties"] = {name: inlined(field) for name, field in own["properties"].items()}
    return own


for name, sizes in SETS.items():
    for number, types in enumerate(types for count, types in sizes for _ in range(count)):
        parts = {f"part{index}": inlined(SCHEMAS["io.k8s.api.core.v1." + of]) for index, of in enumerate(types)}
        schema = {"type": "object", "properties": {"spec": {"type": "object", "properties": parts}}}
        print(json.dumps({
            "apiVersion": "apiextensions.k8s.io/v1",
            "kind": "CustomResourceDefinition",
            "metadata": {"name": f"kind{number}s.{name}.test", "labels": {"set": name}},
            "spec": {
                "group": name + ".test",
                "scope": "Namespaced",
                "names": {"plural": f"kind{number}s", "kind": f"Kind{number}"},
                "versions": [{"name": "v1", "served": True, "storage": True, "schema": {"openAPIV3Schema": schema}}],
            },
        }))
