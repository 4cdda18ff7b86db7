"""Tests of the cases that a single agent does not produce. They need no Ansible."""

from __future__ import annotations

import shlex
import unittest
from collections import defaultdict
from typing import Any
from unittest import mock

from plugins.module_utils import lifecycle, spec, ssh
from plugins.module_utils.client import Client, Json, Settings, unreachable_hosts
from plugins.module_utils.errors import ApiError, MillpondError
from plugins.module_utils.guest_access import connection_variables, inventory_name


def options(**given: Any) -> Json:
    return defaultdict(lambda: None, {"name": "web", "state": "started", "wait_timeout": 600} | given)


def instance(**members: Any) -> Json:
    base = {"id": "7", "machine_name": "borea", "state": "running", "wanted_running": True, "ports": []}
    return base | {"spec": {"name": "web", "image": "debian-13"}} | members


def pool(asleep: list[str]) -> list[Json]:
    """Returns a pool in which borea does not answer, and cygnus is not on the cluster network."""
    atlas = {"links": {"machines": [{"machine": "b"}]}, "pool": {"asleep": asleep}}
    return [{"id": "a", "name": "atlas", "host": atlas}, {"id": "b", "name": "borea"}, {"id": "c", "name": "cygnus"}]


class SshTest(unittest.TestCase):
    def test_addresses_have_the_syntax_of_the_cli(self) -> None:
        for address, expected in [
            ("atlas", "-- atlas"),
            ("ssh://ada@example.org@atlas:2222/", "-l ada@example.org -p 2222 -- atlas"),
            ("ada@[2001:db8::7]:2222", "-l ada -p 2222 -- 2001:db8::7"),
            ("ada@2001:db8::7", "-l ada -- 2001:db8::7"),
        ]:
            self.assertTrue(" ".join(ssh.command(address, None)).endswith(f"=20 {expected}"), address)
        for address in ["", "-v", "atlas:0", "atlas:65536", "atlas:ssh", "two words", "@atlas"]:
            self.assertRaisesRegex(MillpondError, "invalid host", ssh.command, address, None)

    def test_proxy_command_keeps_spaces_and_percent_signs(self) -> None:
        words = shlex.split(ssh.proxy_option("atlas", "-i '/my keys/100%'").removeprefix("ProxyCommand="))
        self.assertEqual(words[:5], ["ssh", "-W", "[%h]:%p", "-i", "/my keys/100%%"])


class GuestAccessTest(unittest.TestCase):
    def route(self, members: Json, host: str | None, is_on_connected_host: bool) -> tuple[str, int, str | None]:
        variables = connection_variables(instance(**members), Settings("t", host), is_on_connected_host)
        last_option = shlex.split(variables["ansible_ssh_common_args"])[-1]
        jump_host = last_option.split()[-1] if last_option.startswith("ProxyCommand=") else None
        return variables["ansible_host"], variables["ansible_port"], jump_host

    def test_instance_cannot_take_the_name_of_another_host(self) -> None:
        names = [inventory_name(instance(spec={"name": name}), {"nas"}) for name in ["web", "nas", "localhost"]]
        self.assertEqual(names, ["web", "nas-7", "localhost-7"])

    def test_each_kind_of_address_has_its_route(self) -> None:
        forward = {"ports": [{"guest": 80, "host": 20080}, {"guest": 22, "host": 20022}]}
        on_lan = forward | {"lan_address": "192.0.2.7"}
        on_pool_network = on_lan | {"address": "10.77.2.7"}
        self.assertEqual(self.route(on_pool_network, "atlas", False), ("10.77.2.7", 22, "atlas"))
        self.assertEqual(self.route(on_pool_network, None, False), ("10.77.2.7", 22, None))
        self.assertEqual(self.route(on_lan, "atlas", False), ("192.0.2.7", 22, None))
        self.assertEqual(self.route(forward, "atlas", True), ("127.0.0.1", 20022, "atlas"))
        self.assertEqual(self.route(forward, "atlas", False), ("127.0.0.1", 20022, "borea"))
        self.assertEqual(connection_variables(instance(), Settings("t"), True), {})


class ClientTest(unittest.TestCase):
    def test_only_peers_that_should_answer_are_unreachable(self) -> None:
        self.assertEqual(unreachable_hosts(pool(asleep=[])), ["borea"])
        self.assertEqual(unreachable_hosts(pool(asleep=["b"])), [])

    def test_only_the_agents_own_socket_needs_a_prefix(self) -> None:
        self.assertEqual(Settings("t", socket="/run/host-runner/pool.sock").path_prefix(), "")
        self.assertEqual(Settings("t").path_prefix(), "/pool-api")

    def test_invalid_token_is_not_repeated(self) -> None:
        with self.assertRaises(MillpondError) as raised:
            Settings("s3cret\nsecond line").headers()
        self.assertNotIn("s3cret", str(raised.exception))


class SpecTest(unittest.TestCase):
    def test_what_the_options_omit_is_kept(self) -> None:
        disks = [{"size_mib": 64, "storage": "nas", "limit": {"mib_per_second": 5}}, {"size_mib": 32}]
        ports: list[Json] = [{"guest": 80, "host": None}, {"guest": 22, "host": 2222, "open": True}]
        current = {"image": "a", "disks": disks, "ports": ports, "added_later": 1, "placement": {"group": None, "pin": "b"}}
        given = options(disks=[{"size_mib": 64, "storage": None}], ports=[{"open": False} | port for port in ports[::-1]], group="")
        self.assertEqual(spec.merge(current, given), current)

    def test_removal_is_sent_as_null(self) -> None:
        current = {"image": "a", "note": "Ann's", "placement": {"group": "web", "pin": "b"}}
        edit = spec.as_edit(current, spec.merge(current, options(note="", group="")))
        self.assertEqual(edit, {"image": "a", "note": None, "placement": {"group": None, "pin": "b"}})


class LifecycleTest(unittest.TestCase):
    def run_module(self, responses: list[Any], hosts: list[Json], **given: Any) -> Json:
        self.client = client = mock.create_autospec(Client, instance=True)
        client.request.side_effect, client.hosts.return_value = responses, hosts
        run = lifecycle.Lifecycle(client, options(**given), is_check_mode=False)
        with mock.patch("time.sleep"):
            run.run()
        return run.result()

    def test_instance_is_not_taken_for_absent_while_a_host_is_unreachable(self) -> None:
        for state in ["started", "absent"]:
            with self.assertRaisesRegex(MillpondError, r"unreachable host \(borea\)"):
                self.run_module([[]], pool(asleep=[]), state=state, image="a")
        result = self.run_module([[]], pool(asleep=[]), state="absent", ignore_unreachable_hosts=True)
        self.assertFalse(result["changed"])

    def test_ambiguous_name_is_refused(self) -> None:
        with self.assertRaisesRegex(MillpondError, "on atlas, borea"):
            self.run_module([[instance(machine_name="atlas"), instance()]], [], state="absent")

    def test_creation_waits_for_a_deletion_and_for_a_host_that_wakes_up(self) -> None:
        deleting, gone = instance(state="deleting"), ApiError("instance_not_found", "", {})
        waking = ApiError("insufficient_memory", "", {"why": "waking"})
        result = self.run_module([[deleting], deleting, gone, waking, instance(id="8")], [], image="a")
        self.assertEqual((result["changed"], result["instance"]["id"]), (True, "8"))

    def test_resize_builds_on_the_spec_that_the_stop_left(self) -> None:
        stopped = instance(state="stopped", generation=2, spec={"image": "a", "hardware": {}})
        self.run_module([[instance(generation=1)], stopped, stopped, stopped, stopped], [], vcpus=2, allow_restart=True, stop_timeout=1)
        body = self.client.request.call_args_list[3].args[2]
        self.assertEqual((body["generation"], body["spec"]), (3, {"image": "a", "hardware": {}, "vcpus": 2}))

    def test_resize_that_times_out_starts_the_instance_again(self) -> None:
        responses = [[instance()], *[instance(state="stopping")] * 3]
        with self.assertRaisesRegex(MillpondError, "timed out"):
            self.run_module(responses, [], vcpus=2, allow_restart=True, stop_timeout=1, wait_timeout=0)
        self.assertEqual(self.client.request.call_args.args[:2], ("POST", "/v1/instances/7/start"))

    def test_ignored_shutdown_fails_with_the_remedy(self) -> None:
        overdue = instance(state="stopping", failure={"code": "shutdown_timed_out", "message": "power it off"})
        with self.assertRaisesRegex(MillpondError, "power it off with `force: true`"):
            self.run_module([[instance()], instance(state="stopping"), overdue], [], state="stopped", stop_timeout=1, wait=True)

    def test_wait_survives_an_outage_but_not_a_failure_or_its_deadline(self) -> None:
        failed = instance(state="failed", failure={"message": "no kernel"})
        with self.assertRaisesRegex(MillpondError, "it failed: no kernel"):
            self.run_module([[instance()], ApiError("unreachable", "", {}), failed], [], wait=True)
        with self.assertRaisesRegex(MillpondError, "timed out after 0 s waiting for it to be ready; it is starting"):
            self.run_module([[instance()], instance(state="starting")], [], wait=True, wait_for="ready", wait_timeout=0)
