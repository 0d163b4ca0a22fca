"""Real nodes, and small HTTP servers that stand in for a proxy. All listen on loopback."""

import contextlib
import json
import os
import ssl
import subprocess
import threading
import time
import uuid
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import httpx

REPOSITORY = Path(__file__).resolve().parents[3]
INSID = os.environ.get("INSID") or REPOSITORY / os.environ.get("CARGO_TARGET_DIR", "target") / "debug/insid"
INSIC = os.environ.get("INSIC") or Path(INSID).with_name("insic")
TIMEOUT_SECONDS = 120


def wait_for(what, condition):
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while not (result := condition()):
        assert time.monotonic() < deadline, f"gave up waiting for {what}"
        time.sleep(0.1)
    return result


def environment(**variables):
    """The environment without the developer's own InsiDB settings."""
    return {name: value for name, value in os.environ.items() if not name.startswith("INSIDB_")} | variables


class Cluster:
    """Nodes from `insid init`. They end with this process, because it holds their standard input."""

    def __init__(self, directory, nodes=1, tls=False, **settings):
        self._env = environment(**{f"INSIDB_{name.upper()}": str(value) for name, value in settings.items()})
        flags = (["--nodes", str(nodes)] if nodes > 1 else []) + (["--certificate-for", "127.0.0.1"] if tls else [])
        home = directory / "cluster"
        self._insid("init", "--data-dir", home, "--public", "127.0.0.1:0", "--private", "127.0.0.1:0", *flags)
        self._homes = [home / f"node{number + 1}" for number in range(nodes)] if nodes > 1 else [home]
        self._scheme = "https" if tls else "http"
        self.ca_file = next(home.glob("*.crt")) if tls else None
        self.root_key = self._insid("root-key", "--config", self._homes[0] / "insid.toml").strip()
        self._http = httpx.Client(verify=ssl.create_default_context(cafile=self.ca_file), timeout=TIMEOUT_SECONDS)
        self._processes = [None] * nodes

    def __enter__(self):
        try:
            self.start()
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_):
        for node in range(len(self._homes)):
            self.kill(node)
        self._http.close()

    def start(self):
        """Starts the nodes that do not run, and waits until all vote in both groups."""
        for node, home in enumerate(self._homes):
            if not self._processes[node]:
                with (home / "insid.log").open("a") as log:
                    command = [INSID, "run", "--config", home / "insid.toml", "--stop-with-stdin"]
                    self._processes[node] = subprocess.Popen(
                        command, stdin=subprocess.PIPE, stdout=log, stderr=log, env=self._env
                    )
        addresses = [
            wait_for("a node to listen", lambda n=node: self._addresses(n)) for node in range(len(self._homes))
        ]
        self.urls = [f"{self._scheme}://{node['public']}" for node in addresses]
        self.admin_urls = [f"{self._scheme}://{node['private']}" for node in addresses]
        wait_for("the cluster to be ready", self._is_ready)

    def kill(self, node):
        if process := self._processes[node]:
            process.kill()
            process.communicate()
            self._processes[node] = None

    def leader(self):
        def find():
            pings = [self._get(url, "/ping") for url in self.urls]
            return [node for node, ping in enumerate(pings) if ping and ping["node"] == ping["leader"]]

        return wait_for("a leader", find)[0]

    def admin(self, route, **fields):
        headers = {"Authorization": self.root_key, "Idempotency-Key": uuid.uuid4().hex}

        def post():
            response = self._http.post(f"{self.admin_urls[0]}/db/api/v1/admin{route}", json=fields, headers=headers)
            return response.status_code != 503 and response

        return wait_for(route, post).raise_for_status()

    def new_key(self, **limits):
        key = self.admin("/api/create", key_name="tests").json()["key"]
        if limits:
            self.admin("/limits/set", api_key=key, limits=limits)
        return key

    def _insid(self, *arguments):
        return subprocess.run([INSID, *arguments], env=self._env, check=True, stdout=subprocess.PIPE, text=True).stdout

    def _addresses(self, node):
        assert self._processes[node].poll() is None, (self._homes[node] / "insid.log").read_text()
        return next((json.loads(path.read_text()) for path in self._homes[node].rglob("addresses.json")), None)

    def _get(self, url, route):
        with contextlib.suppress(httpx.HTTPError):
            response = self._http.get(f"{url}/db/api/v1{route}", headers={"Authorization": self.root_key})
            return response.raise_for_status().json()
        return None

    def _is_ready(self):
        nodes = (self._get(self.admin_urls[0], "/admin/cluster/status") or {}).get("nodes", [])
        roles = [(node.get(group) or {}).get("role") for node in nodes for group in ("values", "cache")]
        all_vote = sum(role in ("leader", "voter") for role in roles) == 2 * len(self.urls)
        return all_vote and all(self._get(url, "/limits") for url in self.urls)


@contextlib.contextmanager
def stand_in(answer):
    """Yields the URL of a server. `answer(request)` returns its response, or `None` to close the connection."""

    class Handler(BaseHTTPRequestHandler):
        def respond(self):
            content = self.rfile.read(int(self.headers.get("Content-Length", 0)))
            headers = {name: value for name, value in self.headers.items() if name != "Host"}
            response = answer(httpx.Request(self.command, self.path, headers=headers, content=content))
            if response is not None:
                self.send_response_only(response.status_code)
                for name, value in response.headers.items():
                    self.send_header(name, value)
                self.end_headers()
                self.wfile.write(response.content)

        do_GET = do_POST = do_DELETE = respond  # noqa: N815

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
        try:
            yield f"http://127.0.0.1:{server.server_port}"
        finally:
            server.shutdown()


def forward(request, url):
    """Passes a request of a stand-in on to a node."""
    with httpx.HTTPTransport(verify=False) as transport:
        target = url + request.url.raw_path.decode()
        response = transport.handle_request(
            httpx.Request(request.method, target, headers=request.headers, content=request.content)
        )
        response.read()
        return response
