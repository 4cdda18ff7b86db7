"""A client for the pool API. It speaks HTTP through `host-runner connect`, on this computer or over SSH."""

from __future__ import annotations

import http.client
import json
import posixpath
import shlex
import socket
import subprocess
import tempfile
import time
from dataclasses import dataclass, field
from typing import Any

from . import ssh
from .errors import ApiError, MillpondError

Json = dict[str, Any]

# Without it, an agent of release 0.4.0 strips its responses.
CONTRACT = "2"
RESPONSE_TIMEOUT_S = 60
# The agent closes a connection after ten idle seconds.
IDLE_TIMEOUT_S = 4
EXIT_TIMEOUT_S = 2
# Precedes the agent's bytes, because the user's shell may print text of its own first.
START_MARKER = "host-runner-connect begins"
# PATH may lack these directories in a shell that is not a login shell.
CONNECT_SCRIPT = f"""\
PATH="$PATH:/usr/local/bin:/usr/bin:$HOME/.local/bin"; \
command -v host-runner >/dev/null || {{ echo "host-runner is not installed" >&2; exit 127; }}; \
echo {START_MARKER}; exec host-runner connect "$@"\
"""


@dataclass(frozen=True)
class Settings:
    """The connection settings that the module and the inventory plugin share."""

    token: str = field(repr=False)
    host: str | None = None
    socket: str | None = None
    ssh_args: str | None = None

    def connect_command(self) -> list[str]:
        local = ["sh", "-c", CONNECT_SCRIPT, "sh", *(["--socket", self.socket] if self.socket else [])]
        return [*ssh.command(self.host, self.ssh_args, "-T"), shlex.join(local)] if self.host else local

    def headers(self) -> dict[str, str]:
        token = self.token.strip()
        # http.client would put an invalid value into its error message.
        if not (token and token.isascii() and token.isprintable()):
            raise MillpondError("invalid token: set `token` or MILLPOND_TOKEN to the output of `host-runner token create`")
        return {"Authorization": f"Bearer {token}", "Millpond-Api": CONTRACT, "Content-Type": "application/json"}

    def path_prefix(self) -> str:
        return "" if posixpath.basename(self.socket or "") == "pool.sock" else "/pool-api"


class _Tunnel:
    """A process whose standard input and output lead to the agent."""

    def __init__(self, command: list[str]) -> None:
        self._stderr = tempfile.TemporaryFile()
        self.socket, theirs = socket.socketpair()
        self.socket.settimeout(RESPONSE_TIMEOUT_S)
        with theirs:
            self._process = subprocess.Popen(command, stdin=theirs.fileno(), stdout=theirs.fileno(), stderr=self._stderr)

    def wait_until_open(self) -> None:
        with self.socket.makefile("rb") as lines:
            # The agent sends nothing before a request, so no buffered byte is lost.
            if not any(line.rstrip().endswith(START_MARKER.encode()) for line in lines):
                raise ConnectionError("the connection was closed")

    def close(self) -> str:
        """Ends the process, and returns its error output."""
        self.socket.close()
        try:
            self._process.wait(EXIT_TIMEOUT_S)
        except subprocess.TimeoutExpired:
            self._process.kill()
            self._process.wait()
        with self._stderr:
            self._stderr.seek(0)
            return self._stderr.read().decode(errors="replace").strip()


class Client:
    """Sends requests to the pool API over one connection, which it reopens as needed."""

    def __init__(self, settings: Settings) -> None:
        self._settings = settings
        self._http = http.client.HTTPConnection("pool")
        self._tunnel: _Tunnel | None = None
        self._used_at = 0.0

    def __enter__(self) -> Client:
        return self

    def __exit__(self, *_: object) -> None:
        self._disconnect()

    def request(self, method: str, path: str, body: Json | None = None, headers: dict[str, str] | None = None) -> Any:
        """Returns the decoded response. Raises `ApiError` if the pool refuses the request."""
        host = self._settings.host or "the local agent"
        headers = self._settings.headers() | (headers or {})
        try:
            self._connect()
            content = None if body is None else json.dumps(body).encode()
            self._http.request(method, self._settings.path_prefix() + path, content, headers)
            response = self._http.getresponse()
            result = json.loads(response.read() or "null")
        except (OSError, http.client.HTTPException, json.JSONDecodeError) as error:
            raise MillpondError(f"cannot reach {host}: {self._disconnect() or error}") from None
        self._used_at = time.monotonic()
        if response.status < http.HTTPStatus.BAD_REQUEST:
            return result
        refusal = result or {"code": "unknown", "message": f"{host} responded with status {response.status}"}
        raise ApiError(refusal["code"], refusal["message"], refusal.get("details", {}))

    def hosts(self) -> list[Json]:
        """Returns the pool's hosts, or none if the caller's role may not list them."""
        try:
            hosts: list[Json] = self.request("GET", "/v1/machines")
        except ApiError as error:
            if error.code != "not_allowed":
                raise
            return []
        return hosts

    def _connect(self) -> None:
        if self._http.sock is not None and time.monotonic() - self._used_at < IDLE_TIMEOUT_S:
            return
        self._disconnect()
        self._tunnel = _Tunnel(self._settings.connect_command())
        self._tunnel.wait_until_open()
        self._http.sock = self._tunnel.socket

    def _disconnect(self) -> str:
        self._http.close()
        tunnel, self._tunnel = self._tunnel, None
        return tunnel.close() if tunnel else ""


def unreachable_hosts(hosts: list[Json]) -> list[str]:
    """Returns the names of the peers on the cluster network that do not answer, except for suspended ones.

    The result is empty for a token that is limited to groups, which may not see the state of hosts.
    """
    reachable = [host["host"] for host in hosts if "host" in host]
    peers = {peer["machine"] for info in reachable for peer in info.get("links", {}).get("machines", [])}
    suspended = {host_id for info in reachable for host_id in info.get("pool", {}).get("asleep", [])}
    return [host["name"] for host in hosts if "host" not in host and host["id"] in peers - suspended]
