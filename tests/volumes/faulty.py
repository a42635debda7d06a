"""A CSI node plugin whose volumes misbehave: faulty.py NODE-DIRECTORY.

A volume is a tmpfs with one file, `key`, that each publication writes anew for root alone. The handle chooses the fault, and a fault
that can end lasts while a file of the handle's name exists. The plugin prints one line for each call.
"""

import os
import subprocess
import sys
import time
from concurrent import futures
from pathlib import Path

import grpc
from driver import EXPAND_VOLUME, STAGE_UNSTAGE_VOLUME, Message, field, is_mounted, log

NAME = "faults.example.com"
FAILURES = {
    ("missing", "NodeStageVolume"): grpc.StatusCode.NOT_FOUND,
    ("uncertain", "NodeStageVolume"): grpc.StatusCode.ABORTED,
    ("uncertain", "NodeUnstageVolume"): grpc.StatusCode.NOT_FOUND,
    ("offline", "NodeExpandVolume"): grpc.StatusCode.FAILED_PRECONDITION,
    ("huge", "NodeExpandVolume"): grpc.StatusCode.OUT_OF_RANGE,
}
HANGS = {("hung", "NodePublishVolume"), ("stuck", "NodeUnpublishVolume"), ("plain", "NodeUnpublishVolume")}
PATH_FIELDS = {"NodeStageVolume": 3, "NodePublishVolume": 4}


def publish(handle: str, request: Message) -> None:
    target = Path(request.text(4))
    if handle == "raw":
        target.touch()
        source = ["--bind", Path("raw").read_text().strip()]
    else:
        target.mkdir(exist_ok=True)
        source = ["--bind", request.text(3)] if handle == "unstaged" else ["-t", "tmpfs", "-o", "mode=755", "faulty"]
    if handle not in ("unmounted", "plain") and not is_mounted(target):
        subprocess.run(["mount", *source, target], check=True)
    if handle not in ("raw", "unstaged"):
        (target / "new").write_text("content\n")
        (target / "new").chmod(0o600)
        (target / "new").rename(target / "key")
    if secret := request.map(8).get("secret"):
        subprocess.run(["kubectl", "create", "secret", "generic", secret, "--from-literal=key=synced"], capture_output=True, check=False)


def answer(call: str, request: Message, context: grpc.ServicerContext) -> bytes:
    if call == "GetInfo":
        return field(1, "CSIPlugin") + field(2, NAME) + field(4, "1.0.0")
    if call == "NodeGetInfo":
        return field(1, "faulty")
    if call == "NodeGetCapabilities":
        return b"".join(field(1, field(1, field(1, kind))) for kind in [STAGE_UNSTAGE_VOLUME, EXPAND_VOLUME])
    if call == "NotifyRegistrationStatus":
        return b""
    handle = request.text(1)
    log(handle, call, request.text(PATH_FIELDS.get(call, 2)).removeprefix(sys.argv[1]))
    if handle == "offline" and call in ("NodePublishVolume", "NodeExpandVolume"):
        # The claim changes between the node's read and its write.
        subprocess.run(["kubectl", "annotate", "--overwrite", "pvc", handle, f"call={call}"], capture_output=True, check=True)
    if code := FAILURES.get((handle, call)):
        context.abort(code, "as the test wants")
    if (handle, call) == ("busy", "NodeUnstageVolume") and os.path.exists(handle):
        context.abort(grpc.StatusCode.INTERNAL, "the device is busy")
    if (handle, call) in HANGS and os.path.exists(handle):
        while os.path.exists(handle):
            time.sleep(0.05)
        context.abort(grpc.StatusCode.ABORTED, "too late")
    if call == "NodePublishVolume":
        publish(handle, request)
    while call == "NodeUnpublishVolume" and is_mounted(request.text(2)):
        subprocess.run(["umount", "--lazy", "--force", "--no-canonicalize", request.text(2)], check=True)
    return b""


class Handler(grpc.GenericRpcHandler):
    def service(self, details: grpc.HandlerCallDetails) -> grpc.RpcMethodHandler:
        call = details.method.rsplit("/", 1)[1]
        return grpc.unary_unary_rpc_method_handler(lambda data, context: answer(call, Message(data), context))


def main() -> None:
    server = grpc.server(futures.ThreadPoolExecutor(32), handlers=[Handler()])
    server.add_insecure_port(f"unix://{sys.argv[1]}/plugins_registry/faults.sock")
    server.start()
    server.wait_for_termination()


if __name__ == "__main__":
    main()
