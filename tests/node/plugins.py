"""A device plugin and a DRA driver for devices.py, written against the field numbers of the kubelet's interfaces."""

import json
import queue
import threading
from collections.abc import Iterator
from concurrent import futures
from pathlib import Path

import grpc
from driver import Message, field

KUBELET = Path("/var/lib/kubelet")
CDI = Path("/run/cdi")


def each(message: Message, number: int) -> list[bytes]:
    return [value for key, value in message.fields if key == number]


def ask(socket: Path, method: str, request: bytes = b"") -> Message:
    """Sends the socket's path as the authority, as most plugins do."""
    with grpc.insecure_channel(f"unix://{socket}", [("grpc.default_authority", str(socket))]) as channel:
        return Message(channel.unary_unary(method)(request, timeout=60))


class Server(grpc.GenericRpcHandler):
    """Serves each call by the method of its name, and its one stream from `updates`."""

    def __init__(self, socket: Path, info: bytes) -> None:
        self.info, self.calls, self.failing, self.hanging = info, [], set(), set()
        self.updates: queue.Queue[bytes] = queue.Queue()
        self.stopped = threading.Event()
        self.server = grpc.server(futures.ThreadPoolExecutor(8), handlers=[self])
        self.server.add_insecure_port(f"unix://{socket}")
        self.server.start()

    def stop(self) -> None:
        self.server.stop(0).wait()
        self.stopped.set()

    def service(self, details: grpc.HandlerCallDetails) -> grpc.RpcMethodHandler:
        name = details.method.rsplit("/", 1)[1]
        if "Watch" in name:
            return grpc.unary_stream_rpc_method_handler(lambda _, context: self.stream(context))
        return grpc.unary_unary_rpc_method_handler(lambda data, context: self.call(name, Message(data), context))

    def stream(self, context: grpc.ServicerContext) -> Iterator[bytes]:
        while context.is_active():
            try:
                yield self.updates.get(timeout=0.1)
            except queue.Empty:
                continue

    def call(self, name: str, request: Message, context: grpc.ServicerContext) -> bytes:
        self.calls.append(name)
        if name in self.hanging:
            self.stopped.wait(60)
        if name in self.failing:
            context.abort(grpc.StatusCode.INTERNAL, "as the test wants")
        return self.info if name == "GetInfo" else self.answer(name, request)

    def answer(self, name: str, request: Message) -> bytes:
        raise NotImplementedError


class Plugin(Server):
    """Gives a container the variable IDS and the device node /dev/gpu."""

    def __init__(self, resource: str, in_registry: bool = False) -> None:
        socket = KUBELET / ("plugins_registry" if in_registry else "device-plugins") / resource.replace("/", "_")
        super().__init__(socket, field(1, "DevicePlugin") + field(2, resource) + field(4, "v1beta1"))
        if not in_registry:
            request = field(1, "v1beta1") + field(2, socket.name) + field(3, resource)
            ask(KUBELET / "device-plugins/kubelet.sock", "/v1beta1.Registration/Register", request)

    def list(self, letters: str) -> None:
        """A device is a letter, in upper case if it is healthy."""
        health = {True: "Healthy", False: "Unhealthy"}
        self.updates.put(b"".join(field(1, field(1, one.lower()) + field(2, health[one.isupper()])) for one in letters))

    def answer(self, name: str, request: Message) -> bytes:
        if name == "GetDevicePluginOptions":
            return field(1, 1)
        if name != "Allocate":
            return b""
        ids = b"".join(each(Message(request.get(1)), 1))
        node = field(1, "/dev/gpu") + field(2, "/dev/zero") + field(3, "rw")
        return field(1, field(1, field(1, "IDS") + field(2, ids)) + field(3, node))


class Driver(Server):
    """Prepares a claim by writing a CDI device that sets the variable CLAIM."""

    NAME = "dra.example.com"

    def __init__(self, instance: str) -> None:
        info = field(1, "DRAPlugin") + field(2, self.NAME) + field(4, "v1.DRAPlugin") + field(4, "v1.DRAResourceHealth")
        super().__init__(KUBELET / "plugins_registry" / instance, info)

    def report_unhealthy(self, message: str, seconds: int) -> None:
        self.updates.put(field(1, field(1, field(1, "one") + field(2, "gpu-0")) + field(2, 2) + field(4, seconds) + field(5, message)))

    def answer(self, name: str, request: Message) -> bytes:
        if not name.startswith("Node"):
            return b""
        claim = Message(request.get(1))
        uid, own = claim.text(2), claim.text(3)
        spec, result = CDI / f"{own}.json", b""
        if name == "NodePrepareResources":
            CDI.mkdir(exist_ok=True)
            device = {"name": own, "containerEdits": {"env": [f"CLAIM={own}"]}}
            spec.write_text(json.dumps({"cdiVersion": "0.5.0", "kind": f"{self.NAME}/gpu", "devices": [device]}))
            result = field(1, field(1, "gpu") + field(2, "one") + field(3, "gpu-0") + field(4, f"{self.NAME}/gpu={own}"))
        else:
            spec.unlink(missing_ok=True)
        return field(1, field(1, uid) + field(2, result))
