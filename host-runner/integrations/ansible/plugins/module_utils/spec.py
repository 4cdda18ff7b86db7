"""Applies the module's options to an instance's spec. Performs no I/O."""

from __future__ import annotations

import copy
import hashlib

from .client import Json
from .errors import MillpondError

# The members of a spec that can change while the guest runs.
ONLINE_MEMBERS = {"disks", "note", "placement", "ports"}


def merge(current: Json | None, options: Json) -> Json:
    """Returns `current` with the given options applied, or the spec of a new instance.

    The result has the form in which the agent returns a spec, so it equals `current` if nothing changes.
    """
    if current is None and options["image"] is None:
        raise MillpondError("it does not exist; set `image` to create it")
    spec: Json = copy.deepcopy(current) if current else {"name": options["name"]}
    for option, member in [("image", "image"), ("vcpus", "vcpus"), ("memory_mib", "memory_mib"), ("hypervisor", "engine")]:
        if options[option] is not None:
            spec[member] = options[option]
    if options["note"] is not None:
        _set_or_remove(spec, "note", options["note"])
    if options["group"] is not None and options["group"] != (spec.get("placement", {}).get("group") or ""):
        _set_or_remove(spec.setdefault("placement", {}), "group", options["group"])
    if options["disks"] is not None:
        spec["disks"] = _merge_disks(spec.get("disks", []), options["disks"])
    if options["ports"] is not None:
        spec["ports"] = _merge_ports(spec.get("ports", []), options["ports"])
    if options["cloud_init"] is not None:
        spec["first_boot"] = _merge_cloud_init(spec.get("first_boot", {}), options["cloud_init"])
    if current is not None:
        _check_fixed_members(current, spec)
    return spec


def as_edit(current: Json, wanted: Json) -> Json:
    """Returns `wanted` with null for the members that it has lost, because the agent keeps what an edit omits."""
    edit = dict.fromkeys(current) | wanted
    # The other objects that the options change, such as a disk, are in lists, which an edit replaces.
    if "placement" in current and "placement" in wanted:
        edit["placement"] = dict.fromkeys(current["placement"]) | wanted["placement"]
    return edit


def needs_stop(current: Json, wanted: Json) -> bool:
    """Returns whether the change requires a stopped instance."""
    return any(current.get(member) != wanted.get(member) for member in {*current, *wanted} - ONLINE_MEMBERS)


def redact(spec: Json) -> Json:
    """Returns the spec with a digest in place of its user-data, which often has passwords."""
    user_data = spec.get("first_boot", {}).get("user_data")
    if user_data is None:
        return spec
    digest = hashlib.sha256(user_data.encode()).hexdigest()[:8]
    return spec | {"first_boot": spec["first_boot"] | {"user_data": f"(hidden, digest {digest})"}}


def _set_or_remove(members: Json, name: str, value: str | None) -> None:
    if value:
        members[name] = value
    else:
        members.pop(name, None)


def _merge_disks(current: list[Json], given: list[Json]) -> list[Json]:
    """Matches disks by position, and keeps those beyond the given ones."""
    disks = copy.deepcopy(current) + [{} for _ in given[len(current) :]]
    for disk, options in zip(disks, given):
        disk["size_mib"] = options["size_mib"]
        if options["storage"] is not None:
            _set_or_remove(disk, "storage", None if options["storage"] == "default" else options["storage"])
    return disks


def _merge_ports(current: list[Json], given: list[Json]) -> list[Json]:
    ports = [
        {"guest": port["guest"], "host": port["host"]} | {flag: True for flag in ("open", "public") if port.get(flag)} for port in given
    ]
    if len(ports) == len(current) and all(port in ports for port in current):
        return current
    return ports


def _merge_cloud_init(current: Json, given: Json) -> Json:
    settings = current | {name: value for name, value in given.items() if value is not None}
    if given["ssh_keys"] is not None:
        # The agent stores one key per entry, so an entry that is a whole `authorized_keys` file is split.
        lines = (line.strip() for entry in given["ssh_keys"] for line in entry.lstrip("\ufeff").split("\n"))
        settings["ssh_keys"] = [line for line in lines if line and not line.startswith("#")]
    if "user" not in settings:
        raise MillpondError("`cloud_init` needs a `user`")
    return settings


def _check_fixed_members(current: Json, wanted: Json) -> None:
    """Refuses what the agent would refuse, so that check mode reports it and no guest is stopped in vain."""
    is_container = all(":" in spec["image"] or "/" in spec["image"] for spec in (current, wanted))
    fixed = [] if is_container else [("image", current["image"], wanted["image"])]
    for name in ["user", "time_zone", "user_data"]:
        fixed.append((f"cloud_init.{name}", current.get("first_boot", {}).get(name), wanted.get("first_boot", {}).get(name)))
    for option, before, after in fixed:
        if before != after:
            raise MillpondError(f"`{option}` cannot change; delete the instance with `state: absent` to replace it")
    for number, (old, new) in enumerate(zip(current.get("disks", []), wanted.get("disks", [])), 1):
        if new["size_mib"] < old["size_mib"]:
            raise MillpondError(f"disk {number} has {old['size_mib']} MiB and cannot shrink")
        if new.get("storage") != old.get("storage"):
            raise MillpondError(f"disk {number} is on the storage pool {old.get('storage', 'default')}; move it first")
