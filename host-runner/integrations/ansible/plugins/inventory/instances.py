"""The inventory plugin `millpond.pool.instances`."""

from __future__ import annotations

DOCUMENTATION = r"""
name: instances
short_description: The instances of a Millpond pool
description:
  - Lists the instances of all reachable hosts, with the variables that let Ansible reach them over SSH.
  - Each instance is in the groups C(millpond), C(millpond_host_HOST), C(millpond_state_STATE) and, if it has a
    group, C(millpond_group_GROUP).
  - The name of the configuration file must end in C(millpond.yml) or C(millpond.yaml).
extends_documentation_fragment:
  - constructed
  - millpond.pool.connection
  - millpond.pool.connection.environment
options:
  plugin:
    description: Selects this plugin.
    required: true
    choices: [millpond.pool.instances]
"""

EXAMPLES = r"""
plugin: millpond.pool.instances
host: ada@atlas
groups:
  large: millpond_memory_mib >= 8192
keyed_groups:
  - {key: millpond_image, prefix: image}
"""

import re
from typing import Any

from ansible.errors import AnsibleParserError
from ansible.plugins.inventory import BaseInventoryPlugin, Constructable
from ansible.utils.unsafe_proxy import wrap_var

from ..module_utils.client import Client, Json, Settings, unreachable_hosts
from ..module_utils.errors import MillpondError
from ..module_utils.guest_access import connection_variables, inventory_name


class InventoryModule(BaseInventoryPlugin, Constructable):
    NAME = "millpond.pool.instances"

    def verify_file(self, path: str) -> bool:
        return bool(super().verify_file(path)) and path.endswith(("millpond.yml", "millpond.yaml"))

    def parse(self, inventory: Any, loader: Any, path: str, cache: bool = True) -> None:
        super().parse(inventory, loader, path, cache)
        self._read_config_data(path)
        settings = Settings(**{name: self.get_option(name) for name in ["token", "host", "socket", "ssh_args"]})
        try:
            with Client(settings) as client:
                instances: list[Json] = client.request("GET", "/v1/instances")
                hosts = client.hosts()
            for host in unreachable_hosts(hosts):
                self.display.warning(f"the inventory lacks the instances of {host}, which is unreachable")
            # The API does not tell which host has answered, so that is certain only if there is just one.
            self._add_instances(instances, settings, is_single_host=len(hosts) == 1)
        except MillpondError as error:
            raise AnsibleParserError(str(error)) from None

    def _add_instances(self, instances: list[Json], settings: Settings, is_single_host: bool) -> None:
        self.inventory.add_group("millpond")
        taken = {*self.inventory.hosts, *self.inventory.groups}
        for instance in instances:
            if instance["state"] in ("deleting", "unreachable"):
                continue
            # The list is oldest first, and the oldest instance keeps a shared name, as in the pool's DNS.
            name = inventory_name(instance, taken)
            taken.add(name)
            self._add_instance(name, _describe(instance) | connection_variables(instance, settings, is_single_host))

    def _add_instance(self, name: str, variables: Json) -> None:
        self.inventory.add_host(name, "millpond")
        for kind in ["group", "host", "state"]:
            if value := variables[f"millpond_{kind}"]:
                group = self.inventory.add_group(f"millpond_{kind}_" + re.sub(r"\W", "_", value))
                self.inventory.add_child(group, name)
        # Whoever owns an instance writes its note, which Ansible must not evaluate as a template.
        variables = {key: wrap_var(value) for key, value in variables.items()}
        for key, value in variables.items():
            self.inventory.set_variable(name, key, value)
        strict = self.get_option("strict")
        self._set_composite_vars(self.get_option("compose"), variables, name, strict=strict)
        self._add_host_to_composed_groups(self.get_option("groups"), variables, name, strict=strict)
        self._add_host_to_keyed_groups(self.get_option("keyed_groups"), variables, name, strict=strict)


def _describe(instance: Json) -> Json:
    spec = instance["spec"]
    return {
        "millpond_id": instance["id"],
        "millpond_name": spec["name"],
        "millpond_host": instance["machine_name"],
        "millpond_state": instance["state"],
        "millpond_group": spec.get("placement", {}).get("group"),
        "millpond_image": spec["image"],
        "millpond_vcpus": spec["vcpus"],
        "millpond_memory_mib": spec["memory_mib"],
        "millpond_note": spec.get("note"),
        "millpond_address": instance.get("address"),
        "millpond_lan_address": instance.get("lan_address"),
        "millpond_ports": instance["ports"],
    }
