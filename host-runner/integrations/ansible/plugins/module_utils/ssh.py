"""SSH command lines for reaching a host, and for reaching a guest through one."""

from __future__ import annotations

import ipaddress
import re
import shlex

from .errors import MillpondError

PORT_MAX = 65535
_ADDRESS = re.compile(
    r"(?:ssh://)?(?:(?P<user>[^\s/]+)@)?(?:\[(?P<ipv6>[^\s\]]+)\]|(?P<host>[^\s:/@\[\]-][^\s:/@\[\]]*))(?::(?P<port>[0-9]+))?/?"
)


def command(address: str, extra_args: str | None, *options: str) -> list[str]:
    """Returns an `ssh` command, up to and including its destination, that never prompts."""
    try:
        extra = shlex.split(extra_args or "")
    except ValueError as error:
        raise MillpondError(f"invalid ssh_args: {error}") from None
    # The first value of an option wins, so the user's come before the defaults.
    return ["ssh", *extra, "-o", "BatchMode=yes", "-o", "ConnectTimeout=20", *options, *_destination(address)]


def proxy_option(address: str, extra_args: str | None) -> str:
    """Returns the `ssh` option that connects through a host. Unlike ProxyJump, it applies `extra_args` there."""
    words = [word.replace("%", "%%") for word in command(address, extra_args)]
    return "ProxyCommand=" + shlex.join([words[0], "-W", "[%h]:%p", *words[1:]])


def _destination(address: str) -> list[str]:
    match = _ADDRESS.fullmatch(_bracket_ipv6(address))
    if match is None or not 1 <= int(match["port"] or 22) <= PORT_MAX:
        raise MillpondError(f"invalid host {address!r}: expected [ssh://][USER@]HOST[:PORT] or an SSH alias")
    user = ["-l", match["user"]] if match["user"] else []
    port = ["-p", match["port"]] if match["port"] else []
    return [*user, *port, "--", match["ipv6"] or match["host"]]


def _bracket_ipv6(address: str) -> str:
    user, at, host = address.removeprefix("ssh://").rpartition("@")
    try:
        return f"{user}{at}[{ipaddress.IPv6Address(host)}]"
    except ValueError:
        return address
