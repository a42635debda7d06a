#!/usr/bin/env python3
"""Writes printed-1.37.tsv: `printed.py KUBERNETES API APIMACHINERY APIEXTENSIONS`, source folders. See README.md."""
import glob
import re
import sys

GROUPS = """admissionregistration apps autoscaling batch certificates coordination core discovery flowcontrol networking
authorization node policy rbac resource scheduling storage storagemigration""".split()
PACKAGES = {"api": "core", "corev1": "core", "v1": "core", "metav1": "meta"}
ZEROS = {"string": '""', "types.UID": '""', "types.NodeName": '""', "bool": "false", "int": "0", "int32": "0",
         "int64": "0", "resource.Quantity": '"0"', "intstr.IntOrString": "0"}
FIELD = re.compile(r'^\t(?:(\w+) +)?([\w.*\[\]]+) *(?:`.*?json:"([^"]*)".*`|`.*`)? *(?://.*)?$', re.M)


def read(package, pattern, structs, aliases):
    for path in sorted(glob.glob(pattern)):
        text = open(path, encoding="utf-8").read()
        for name, body in re.findall(r"^type (\w+) struct ?\{(?:\}|\n(.*?)^\})", text, re.M | re.S):
            structs.setdefault(f"{package}.{name}", FIELD.findall(body))
        for name, target in re.findall(r"^type (\w+) (?:= )?([\w.*\[\]]+)$", text, re.M):
            aliases[f"{package}.{name}"] = target


def resolve(package, written):
    """A struct's name, with its prefix, or the zero of any other type."""
    prefix, name = re.match(r"(\*|\[\]|map\[[\w.]+\]|)(.*)", written).groups()
    if prefix:
        inner = resolve(package, name)
        return ("{}" if prefix.startswith("map") else prefix) + inner if "." in inner else "null"
    if name in ZEROS:
        return ZEROS[name]
    owner, _, short = name.rpartition(".")
    owner = PACKAGES.get(owner, owner) or package
    full = f"{owner}.{short}"
    if full in ALIASES:
        return resolve(owner, ALIASES[full])
    return full if full in INTERNAL and short != "FieldsV1" else "null"


def fields(struct, within=""):
    served = {(name or of.split(".")[-1]).lower(): tag.split(",")[0] for name, of, tag in SERVED.get(struct, [])}
    for name, written, tag in INTERNAL[struct]:
        of = resolve(struct.split(".")[0], written)
        tagged = tag.split(",")[0]
        if not name and not tagged and of in INTERNAL:
            outer = served.get(of.split(".")[1].lower())
            yield from fields(of, f"{within}{outer}/" if outer else within)
            continue
        shown = tagged or name or written.split(".")[-1]
        plain = shown[0].lower() + shown[1:]
        source = within + served.get(name.lower(), plain)
        yield shown + ("" if source == plain else f"={source}") + ("?" if ",omit" in tag else "") + f":{of}"


kubernetes, api, machinery, extensions = sys.argv[1:]
INTERNAL, SERVED, ALIASES = {}, {}, {}
read("meta", f"{machinery}/pkg/apis/meta/v1/types.go", INTERNAL, ALIASES)
for group in GROUPS:
    read(group, f"{kubernetes}/pkg/apis/{group}/types*.go", INTERNAL, ALIASES)
    for version in ["v2", "v1", "v1beta1"]:
        read(group, f"{api}/{group}/{version}/types*.go", SERVED, {})
read("apiextensions", f"{extensions}/pkg/apis/apiextensions/types*.go", INTERNAL, ALIASES)
read("apiextensions", f"{extensions}/pkg/apis/apiextensions/v1/types*.go", SERVED, {})
# Declarative validation shows the served types.
read("resourcev1", f"{api}/resource/v1/types.go", INTERNAL, ALIASES)
# These unions are their schema in JSON.
SERVED["apiextensions.JSONSchemaPropsOrArray"] = SERVED["apiextensions.JSONSchemaPropsOrBool"] = [("Schema", "", "")]
for struct in sorted(INTERNAL):
    if not any(of.endswith("ListMeta") for _, of, _ in INTERNAL[struct]):
        print("\t".join([struct, *fields(struct)]))
