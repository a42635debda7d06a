"""Headless Chromium, driven through ChromeDriver's WebDriver protocol."""

import base64
import http.client
import json
import os
import re
import shutil
from dataclasses import replace
from pathlib import Path
from typing import Any

from processes import DEADLINE, Processes, wait

ENTER, ESCAPE, TAB, END, DOWN = "\ue007", "\ue00c", "\ue004", "\ue010", "\ue015"
FLAGS = [
    "--headless", "--disable-gpu", "--disable-quic", "--no-first-run", "--disable-background-networking",
    "--disable-component-update", "--disable-sync", "--no-proxy-server", "--hide-scrollbars",
]


def program(name: str) -> str:
    found = shutil.which(name)
    assert found, f"{name} is not on the PATH; on Debian: apt-get install chromium chromium-driver"
    return found


class Browser:
    def __init__(self, processes: Processes) -> None:
        processes.start("chromedriver", "env", f"TMPDIR={processes.home}", program("chromedriver"), "--port=0")
        started = wait("ChromeDriver", lambda: re.search(r"successfully on port (\d+)", processes.log("chromedriver")))
        self.port, self.session = int(started[1]), "/session"
        # Chromium does not start as root with its sandbox.
        flags = [*FLAGS, f"--user-data-dir={processes.home}/chromium", *(["--no-sandbox"] if os.geteuid() == 0 else [])]
        wanted = {"goog:chromeOptions": {"binary": program("chromium"), "args": flags}, "goog:loggingPrefs": {"browser": "ALL"}}
        self.session += "/" + self.call("", {"capabilities": {"alwaysMatch": wanted}})["sessionId"]
        self.resize(1360, 900)

    def call(self, path: str, body: Any = None, method: str = "POST") -> Any:
        connection = http.client.HTTPConnection("127.0.0.1", self.port, timeout=DEADLINE)
        connection.request(method, self.session + path, None if body is None else json.dumps(body))
        response = connection.getresponse()
        value = json.load(response)["value"]
        connection.close()
        assert response.status == 200, f"{path}: {value['message']}"
        return value

    def close(self) -> None:
        self.call("", method="DELETE")

    def devtools(self, command: str, **parameters: Any) -> None:
        self.call("/goog/cdp/execute", {"cmd": command, "params": parameters})

    def resize(self, width: int, height: int) -> None:
        self.devtools("Emulation.setDeviceMetricsOverride", width=width, height=height, deviceScaleFactor=1, mobile=False)

    def prefer(self, scheme: str) -> None:
        self.devtools("Emulation.setEmulatedMedia", features=[{"name": "prefers-color-scheme", "value": scheme}])

    def open(self, url: str) -> None:
        self.call("/url", {"url": url})

    def script(self, source: str, *arguments: Any) -> Any:
        """A promise that the script returns is awaited."""
        return self.call("/execute/sync", {"script": source, "args": arguments})

    def texts(self, selector: str) -> list[str]:
        """Of every match, with white space collapsed."""
        source = "return [...document.querySelectorAll(arguments[0])].map((it) => it.innerText)"
        return [" ".join(text.split()) for text in self.script(source, selector)]

    def shows(self, selector: str, pattern: str, deadline: float = DEADLINE) -> None:
        """Waits until a match of the selector has text in which the regular expression is found."""

        def probe() -> bool:
            texts = self.texts(selector)
            assert any(re.search(pattern, text) for text in texts), f"it shows {texts}"
            return True

        replace(wait, deadline=deadline)(f"{pattern!r} in {selector}", probe)

    def press(self, keys: str) -> None:
        strokes = [{"type": kind, "value": key} for key in keys for kind in ("keyDown", "keyUp")]
        self.call("/actions", {"actions": [{"type": "key", "id": "keyboard", "actions": strokes}]})

    def click(self, selector: str) -> None:
        [element] = self.call("/element", {"using": "css selector", "value": selector}).values()
        self.call(f"/element/{element}/click", {})

    def has_focus(self, element_id: str) -> None:
        wait(f"the focus on #{element_id}", lambda: self.script("return document.activeElement.id") == element_id)

    def errors(self) -> list[str]:
        """Exceptions and policy violations since the last call. Failed requests are left to the tests."""
        entries = self.call("/se/log", {"type": "browser"})
        return [entry["message"] for entry in entries if entry["level"] == "SEVERE" and entry["source"] != "network"]

    def screenshot(self, name: str) -> None:
        """Saved only if QUORATE_SCREENSHOTS names a directory."""
        if folder := os.environ.get("QUORATE_SCREENSHOTS"):
            Path(folder, f"{name}.png").write_bytes(base64.b64decode(self.call("/screenshot", method="GET")))
