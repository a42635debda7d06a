"""Stands in for systemd-logind on a test's own bus: `logind.py DIRECTORY`.

The machine counts as shutting down while DIRECTORY/preparing exists, and DIRECTORY/locks has the number of inhibitor locks.
"""

import os
import select
import sys
from ctypes import CDLL, byref, c_uint64, c_void_p
from pathlib import Path

NAME, PATH, MANAGER = b"org.freedesktop.login1", b"/org/freedesktop/login1", b"org.freedesktop.login1.Manager"
POLL_MICROSECONDS = 50_000


def serve(directory: Path) -> None:
    systemd = CDLL("libsystemd.so.0")
    bus = c_void_p()
    assert os.environ["DBUS_SYSTEM_BUS_ADDRESS"] == f"unix:path={directory}/bus"
    assert systemd.sd_bus_open_system(byref(bus)) >= 0
    assert systemd.sd_bus_request_name(bus, NAME, c_uint64(0)) >= 0

    locks: set[int] = set()
    is_preparing = False
    while True:
        if is_preparing != (directory / "preparing").exists():
            is_preparing = not is_preparing
            systemd.sd_bus_emit_signal(bus, PATH, MANAGER, b"PrepareForShutdown", b"b", is_preparing)
        locks -= set(select.select(locks, [], [], 0)[0])
        (directory / "locks.new").write_text(str(len(locks)))
        (directory / "locks.new").replace(directory / "locks")

        call = c_void_p()
        progress = systemd.sd_bus_process(bus, byref(call))
        if progress < 0:
            return
        if progress == 0:
            systemd.sd_bus_wait(bus, c_uint64(POLL_MICROSECONDS))
        elif call and systemd.sd_bus_message_is_method_call(call, MANAGER, b"Inhibit"):
            ours, theirs = os.pipe()
            systemd.sd_bus_reply_method_return(call, b"h", theirs)
            os.close(theirs)
            locks.add(ours)
        elif call and systemd.sd_bus_message_is_method_call(call, None, b"Get"):
            systemd.sd_bus_reply_method_return(call, b"v", b"b", is_preparing)


if __name__ == "__main__":
    serve(Path(sys.argv[1]))
