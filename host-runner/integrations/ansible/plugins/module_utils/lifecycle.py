"""Brings one instance into the state that the module's options describe."""

from __future__ import annotations

import time
import uuid
from typing import Callable
from urllib.parse import urlencode

from . import spec as specs
from .client import Client, Json, unreachable_hosts
from .errors import ApiError, MillpondError

POLL_INTERVAL_S = 0.5
WAKE_RETRY_INTERVAL_S = 5


class Lifecycle:
    """One run of the module. In check mode, it sends only requests that read."""

    def __init__(self, client: Client, options: Json, is_check_mode: bool) -> None:
        self._client = client
        self._options = options
        self._is_check_mode = is_check_mode
        self._deadline = time.monotonic() + options["wait_timeout"]
        self._instance: Json | None = None
        self._diff: Json = {"before": {}, "after": {}}
        self._is_changed = False

    def result(self) -> Json:
        """Returns the module's result. After a failure, it tells whether anything had changed by then."""
        instance = self._instance and self._instance | {"spec": specs.redact(self._instance["spec"])}
        return {"changed": self._is_changed, "diff": self._diff, "instance": instance}

    def run(self) -> None:
        self._instance = current = self._find()
        if current is not None:
            self._diff["before"] = _summary(current["spec"], current["wanted_running"])
        if self._options["state"] == "absent":
            if current is not None:
                self._delete(current)
        elif current is None:
            self._create()
        else:
            self._update(current)

    def _find(self) -> Json | None:
        named: list[Json] = self._client.request("GET", "/v1/instances?" + urlencode({"name": self._options["name"]}))
        named = [instance for instance in named if instance["state"] != "unreachable"]
        instances = [instance for instance in named if instance["state"] != "deleting"]
        if len(instances) > 1:
            hosts = ", ".join(instance["machine_name"] for instance in instances)
            raise MillpondError(f"several instances have this name, on {hosts}; rename all but one")
        if instances:
            return instances[0]
        if not self._options["ignore_unreachable_hosts"] and (unreachable := unreachable_hosts(self._client.hosts())):
            raise MillpondError(
                f"it may exist on an unreachable host ({', '.join(unreachable)}); "
                "try again later, or set `ignore_unreachable_hosts`"
            )
        if not self._is_check_mode:
            # The name stays in use until the deletion has finished.
            for instance in named:
                self._wait_until_deleted(instance)
        return None

    def _create(self) -> None:
        spec = specs.merge(None, self._options)
        should_run = self._options["state"] in ("started", "restarted")
        self._diff["after"] = _summary(spec, should_run)
        if self._is_check_mode:
            self._is_changed = True
            return
        new = {"id": str(uuid.uuid4())}
        while True:
            try:
                created = self._change("PUT", new, "", {"spec": spec, "start": should_run}, {"If-None-Match": "*"})
                break
            except ApiError as error:
                if error.details.get("why") != "waking" or time.monotonic() >= self._deadline:
                    raise
                time.sleep(WAKE_RETRY_INTERVAL_S)
        if self._options["wait"] and should_run:
            self._wait_until_started(created)
        elif self._options["wait"]:
            self._wait(created, "be created", lambda instance: _check_not_failed(instance)["state"] != "creating")

    def _update(self, current: Json) -> None:
        state, was_running = self._options["state"], current["wanted_running"]
        spec = specs.merge(current["spec"], self._options)
        should_run = was_running if state == "present" else state != "stopped"
        needs_stop = specs.needs_stop(current["spec"], spec)
        if needs_stop and was_running and should_run and state != "restarted" and not self._options["allow_restart"]:
            raise MillpondError("this change needs a restart; set `allow_restart`, or use `state: stopped` or `restarted`")
        self._diff["after"] = _summary(spec, should_run)
        if self._is_check_mode:
            self._is_changed = spec != current["spec"] or should_run != was_running or state == "restarted"
            self._is_changed |= not should_run and _is_overdue(current)
            return

        if needs_stop:
            self._replace_spec_while_stopped(current, restore_power=was_running and should_run)
        elif spec != current["spec"]:
            self._replace_spec(current, spec)
        is_running = was_running and not needs_stop
        is_restart = is_running and state == "restarted"
        if is_restart:
            self._change("POST", current, "/restart", self._stop_request())
        elif should_run and not is_running:
            self._change("POST", current, "/start")
        elif not should_run and not needs_stop and (is_running or _is_overdue(current)):
            self._change("POST", current, "/stop", self._stop_request())

        if self._options["wait"] and not should_run:
            self._wait(current, "stop", _is_stopped)
        elif self._options["wait"] and (state != "present" or needs_stop):
            self._wait_until_started(current, previous_start=current["started_at"] if is_restart else None)

    def _replace_spec(self, current: Json, spec: Json) -> None:
        # The generation makes the agent refuse this if someone else has changed the instance meanwhile.
        body = {"generation": current["generation"] + 1, "spec": specs.as_edit(current["spec"], spec), "start": False}
        self._change("PUT", current, "", body, {"If-Match": "*"})

    def _replace_spec_while_stopped(self, current: Json, restore_power: bool) -> None:
        if current["wanted_running"] or _is_overdue(current):
            self._change("POST", current, "/stop", self._stop_request())
        try:
            # A stop applies pending hardware, which changes the spec and its generation.
            stopped = self._wait(current, "stop", _is_stopped)
            self._replace_spec(stopped, specs.merge(stopped["spec"], self._options))
        except MillpondError:
            # A failed change must not leave the guest down.
            if restore_power:
                self._change("POST", current, "/start")
            raise

    def _delete(self, current: Json) -> None:
        if self._is_check_mode:
            self._is_changed = True
            return
        self._change("DELETE", current, "")
        if self._options["wait"]:
            self._wait_until_deleted(current)
        self._instance = None

    def _stop_request(self) -> Json:
        return {"mode": "force" if self._options["force"] else "graceful", "deadline_ms": self._options["stop_timeout"] * 1000}

    def _change(self, method: str, instance: Json, action: str, body: Json | None = None, headers: Json | None = None) -> Json:
        changed: Json = self._client.request(method, f"/v1/instances/{instance['id']}{action}", body, headers)
        self._instance, self._is_changed = changed, True
        return changed

    def _wait_until_started(self, instance: Json, previous_start: str | None = None) -> None:
        goal = self._options["wait_for"]

        def is_started(latest: Json) -> bool:
            if not _check_not_failed(latest)["wanted_running"]:
                raise MillpondError(f"it stopped before it was {goal}; its console may show why")
            if previous_start is not None and latest["started_at"] == previous_start:
                _check_not_overdue(latest)
            is_running = latest["state"] == "running" and latest["started_at"] != previous_start
            return bool(is_running and (goal == "running" or latest["progress"] == "ready"))

        self._wait(instance, f"be {goal}", is_started)

    def _wait_until_deleted(self, instance: Json) -> None:
        try:
            self._wait(instance, "be deleted", lambda _: False)
        except ApiError as error:
            if error.code != "instance_not_found":
                raise
        self._instance = None

    def _wait(self, instance: Json, goal: str, is_done: Callable[[Json], bool]) -> Json:
        while True:
            try:
                latest: Json = self._client.request("GET", f"/v1/instances/{instance['id']}")
                self._instance = latest
                if is_done(latest):
                    return latest
                status = f"it is {latest['state']}" + (f": {latest['failure']['message']}" if latest.get("failure") else "")
            except ApiError as error:
                if error.code != "unreachable":
                    raise
                status = str(error)
            if time.monotonic() >= self._deadline:
                raise MillpondError(f"timed out after {self._options['wait_timeout']} s waiting for it to {goal}; {status}")
            time.sleep(POLL_INTERVAL_S)


def _summary(spec: Json, is_running: bool) -> Json:
    return specs.redact(spec) | {"state": "started" if is_running else "stopped"}


def _is_stopped(instance: Json) -> bool:
    return _check_not_overdue(instance)["state"] in ("stopped", "failed")


def _is_overdue(instance: Json) -> bool:
    return bool((instance.get("failure") or {}).get("code") == "shutdown_timed_out")


def _check_not_overdue(instance: Json) -> Json:
    if _is_overdue(instance):
        raise MillpondError(f"{instance['failure']['message']} with `force: true`")
    return instance


def _check_not_failed(instance: Json) -> Json:
    if instance["state"] == "failed":
        raise MillpondError(f"it failed: {instance['failure']['message']}")
    return instance
