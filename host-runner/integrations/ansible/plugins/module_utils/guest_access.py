"""Chooses the name and the route by which Ansible's SSH connection reaches a guest. Performs no I/O."""

from __future__ import annotations

import shlex
from collections.abc import Container

from . import ssh
from .client import Json, Settings

SSH_PORT = 22


def inventory_name(instance: Json, taken: Container[str]) -> str:
    """Returns the instance's name, with its ID appended if the name already means something else to Ansible.

    An instance's owner chooses the name, and must not receive the tasks of `localhost` or of another host.
    """
    name: str = instance["spec"]["name"]
    return f"{name}-{instance['id']}" if name == "localhost" or name in taken else name


def connection_variables(instance: Json, settings: Settings, is_on_connected_host: bool) -> Json:
    """Returns the `ansible_*` variables of an instance, or none if nothing leads to its SSH port."""
    forward = next((port for port in instance["ports"] if port["guest"] == SSH_PORT), None)
    if "address" in instance:
        # Every host on the cluster network reaches every instance's SSH port.
        address, port, jump_host = instance["address"], SSH_PORT, settings.host
    elif "lan_address" in instance:
        address, port, jump_host = instance["lan_address"], SSH_PORT, None
    elif forward is not None:
        address, port = "127.0.0.1", forward["host"]
        jump_host = settings.host if is_on_connected_host else instance["machine_name"]
    else:
        return {}
    # Addresses and ports are reused, which would look like an attack if the host key were stored under them.
    arguments = ["-o", f"HostKeyAlias={instance['id']}"]
    if jump_host:
        arguments += ["-o", ssh.proxy_option(jump_host, settings.ssh_args)]
    variables = {"ansible_host": address, "ansible_port": port, "ansible_ssh_common_args": shlex.join(arguments)}
    if "first_boot" in instance["spec"]:
        variables["ansible_user"] = instance["spec"]["first_boot"]["user"]
    return variables
