"""The agents, proxies and browser of web_ui_scenarios.py."""

import http.server
import json
import os
import socket
import subprocess
import tempfile
import threading
import time
import unittest
import urllib.error
import urllib.request
from collections.abc import Callable
from pathlib import Path
from typing import Any

import web_ui

TOKEN = "full-0123456789abcdef"
READ_TOKEN = "read-0123456789abcdef"
WAIT_SECONDS = 30
HEALTHY = "No known problems"
DESKTOP, PHONE = (1280, 1300), (390, 1900)


def free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return int(listener.getsockname()[1])


class Proxy(http.server.ThreadingHTTPServer):
    """Stands between the browser and an agent. It can replace responses, or hold them back."""

    request_queue_size = 64

    def __init__(self, target: str) -> None:
        super().__init__(("127.0.0.1", 0), ProxyHandler)
        self.target = target
        self.url = f"http://127.0.0.1:{self.server_port}"
        # The JSON value for a path with any query, or an HTML page as a string.
        self.replaced: dict[str, Any] = {}
        self.is_dropping = False
        self.delay_seconds = 0.0
        self.closed = threading.Event()
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def close(self) -> None:
        self.closed.set()
        self.shutdown()
        self.server_close()


class ProxyHandler(http.server.BaseHTTPRequestHandler):
    server: Proxy

    def do_GET(self) -> None:
        if self.server.is_dropping:
            self.server.closed.wait()
            return
        status, media_type, body = self.fetch()
        time.sleep(self.server.delay_seconds)
        try:
            self.send_response(status)
            self.send_header("Content-Type", media_type)
            self.end_headers()
            self.wfile.write(body)
        except ConnectionError:
            pass  # The browser has left the page.

    def fetch(self) -> tuple[int, str, bytes]:
        path = self.path.partition("?")[0]
        if path in self.server.replaced:
            value = self.server.replaced[path]
            if isinstance(value, str):
                return 200, "text/html", value.encode()
            return 200, "application/json", json.dumps(value).encode()
        request = urllib.request.Request(self.server.target + self.path, None, dict(self.headers))
        try:
            with urllib.request.urlopen(request) as response:
                return response.status, response.headers["Content-Type"], response.read()
        except urllib.error.HTTPError as error:
            return error.code, error.headers["Content-Type"], error.read()
        except OSError:
            return 502, "text/html", b"<h1>Bad Gateway</h1>"

    def log_message(self, *_: Any) -> None:
        pass


class Scenario(unittest.TestCase):
    """A test with its own agents and tab. The first agent that it starts serves the web UI."""

    swim: Path
    browser: web_ui.Browser

    def setUp(self) -> None:
        self.directory = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.environment = {
            **os.environ,
            "XDG_RUNTIME_DIR": str(self.directory),
            "SWIM_NO_DATA_DIR": "true",
        }
        self.agents: dict[str, subprocess.Popen[bytes]] = {}
        self.seed = f"127.0.0.1:{free_port()}"
        self.url = f"http://127.0.0.1:{free_port()}"
        self.addCleanup(self.close_tabs, self.browser.request("/window"))
        self.new_tab()
        self.set_screen(DESKTOP)

    def start(self, name: str, *options: str, has_token: bool = True) -> None:
        command = [str(self.swim), "agent", "--profile", "local", "--name", name, *options]
        if next(iter(self.agents), name) == name:
            command += ["--bind", self.seed, "--http", self.url.removeprefix("http://")]
            if has_token:
                command += ["--http-token-file", self.write_token("full", TOKEN)]
                command += ["--http-read-token-file", self.write_token("read", READ_TOKEN)]
        else:
            command += ["--bind", "127.0.0.1:0", "--join", self.seed]
        agent = subprocess.Popen(command, env=self.environment, stdout=subprocess.DEVNULL)
        self.agents[name] = agent
        self.addCleanup(agent.wait)
        self.addCleanup(agent.kill)
        self.wait_until(lambda: self.command("info", "--agent", name, check=False) != "")

    def write_token(self, name: str, token: str) -> str:
        path = self.directory / name
        path.touch(0o600)
        path.write_text(token)
        return str(path)

    def command(self, *arguments: str, check: bool = True) -> str:
        command = [str(self.swim), *arguments]
        options: dict[str, Any] = {"env": self.environment, "capture_output": True, "text": True}
        return str(subprocess.run(command, check=check, **options).stdout)

    def send_event(self, *words: str) -> None:
        """An agent reports only the user events of others, so this needs the agent `b`."""
        self.wait_until(lambda: self.command("members", "--agent", "b").count("alive") > 1)
        self.command("event", *words, "--agent", "b")

    def get(self, path: str) -> Any:
        headers = {"Authorization": f"Bearer {READ_TOKEN}"}
        with urllib.request.urlopen(urllib.request.Request(self.url + path, None, headers)) as body:
            return json.load(body)

    def proxy(self) -> Proxy:
        proxy = Proxy(self.url)
        self.addCleanup(proxy.close)
        return proxy

    def new_tab(self) -> str:
        handle = self.browser.request("/window/new", {"type": "tab"})["handle"]
        self.switch_to(handle)
        return str(handle)

    def switch_to(self, handle: str) -> None:
        self.browser.request("/window", {"handle": handle})

    def close_tabs(self, kept: str) -> None:
        for handle in set(self.browser.request("/window/handles")) - {kept}:
            self.switch_to(handle)
            self.browser.request("/window", method="DELETE")
        self.switch_to(kept)

    def devtools(self, command: str, **parameters: Any) -> Any:
        return self.browser.request("/goog/cdp/execute", {"cmd": command, "params": parameters})

    def set_screen(self, size: tuple[int, int], scheme: str = "light") -> None:
        metrics = {"width": size[0], "height": size[1], "deviceScaleFactor": 1, "mobile": False}
        self.devtools("Emulation.setDeviceMetricsOverride", **metrics)
        features = [{"name": "prefers-color-scheme", "value": scheme}]
        self.devtools("Emulation.setEmulatedMedia", features=features)

    def sign_in(self, url: str = "", token: str = READ_TOKEN) -> None:
        self.browser.open(f"{url or self.url}/#{token}")
        self.expect("#count", "members alive")

    def go_to(self, fragment: str) -> None:
        """Changes the view, and returns when the page has drawn it."""
        script = """addEventListener('hashchange', () => arguments[1](), { once: true })
                    location.hash = arguments[0]"""
        self.browser.request("/execute/async", {"script": script, "args": [fragment]})

    def record_problems(self) -> None:
        """Makes the next page keep in `shown` whatever its header says, however briefly."""
        source = """window.shown = []
            new MutationObserver(() => shown.push(document.querySelector('#problems')?.textContent))
                .observe(document, { subtree: true, childList: true, characterData: true })"""
        self.devtools("Page.addScriptToEvaluateOnNewDocument", source=source)

    def assert_never_shown(self, text: str) -> None:
        self.assertNotIn(text, self.browser.run("[...new Set(shown)].join('|')"))

    def text(self, selector: str) -> str:
        element = f"document.querySelector({json.dumps(selector)})"
        return str(self.browser.run(f"{element}?.textContent ?? ''"))

    def texts(self, selector: str) -> list[str]:
        elements = f"[...document.querySelectorAll({json.dumps(selector)})]"
        return list(self.browser.run(f"{elements}.map(it => it.textContent)"))

    def expect(self, selector: str, text: str, seconds: float = WAIT_SECONDS) -> None:
        self.wait_until(lambda: text in self.text(selector), seconds, f"{text!r} in {selector}")

    def wait_until(
        self, condition: Callable[[], bool], seconds: float = WAIT_SECONDS, what: str = "this"
    ) -> None:
        deadline = time.monotonic() + seconds
        while True:
            is_late = time.monotonic() > deadline
            if condition():
                return
            if is_late:
                page = self.browser.run("document.body.innerText")[:1500]
                self.fail(f"timed out waiting for {what}. The page says:\n{page}")
            time.sleep(0.1)
