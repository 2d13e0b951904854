"""Records a run of ansible-playbook for `kopsrun util shadow replay`, as JSON lines in the file $KOPSRUN_SHADOW_RECORDING.

Callbacks see a result only after `changed_when`, `failed_when` and `until` have changed it, and they never see lookups. So this
plugin also wraps some methods of the task executor, which the forked workers inherit. The wrappers only observe.
"""

import fcntl
import json
import math
import os
import shlex
import sys
from collections.abc import Mapping

from ansible import context
from ansible.executor.task_executor import TaskExecutor
from ansible.playbook.task import Task
from ansible.plugins.callback import CallbackBase
from ansible.plugins.loader import action_loader, lookup_loader
from ansible.release import __version__
from ansible.utils import hashing

DOCUMENTATION = """
name: kopsrun_shadow
type: notification
short_description: records a run for kopsrun util shadow replay
description: Does nothing unless the environment variable KOPSRUN_SHADOW_RECORDING names a new file.
"""

FORMAT = 1
# The replay evaluates these lookups itself, so their values are not recorded.
LIVE_LOOKUPS = """
cartesian config csvfile dependent dict env file fileglob filetree first_found flattened indexed_items ini inventory_hostnames items
list merge_variables nested sequence subelements template together unvault varnames vars
""".split()


def plain(value):
    """A copy that consists of JSON types."""
    if isinstance(value, float) and not math.isfinite(value):
        return str(value)
    if value is None or isinstance(value, (bool, int, float)):
        return value
    if isinstance(value, bytes):
        return value.decode("utf-8", "replace")
    if isinstance(value, Mapping):
        items = ((key if key is None or isinstance(key, (int, float)) else str(key), item) for key, item in value.items())
        return {key: plain(item) for key, item in items}
    if isinstance(value, (list, tuple, set, range)):
        return [plain(item) for item in value]
    return value.isoformat() if hasattr(value, "isoformat") else str(value)


def without_internal(entries):
    """Arguments or a result without Ansible's own entries. Deeper keys with such a name are data."""
    return plain({key: item for key, item in entries.items() if not str(key).startswith("_ansible_")})


def outcome_of(result):
    if result.get("unreachable"):
        return "unreachable"
    if result.get("failed_when_result", result.get("failed")):
        return "failed"
    if result.get("skipped"):
        return "skipped"
    return "changed" if result.get("changed") else "ok"


def settings_of(executor):
    """Where and as whom the task runs."""
    task, connection = executor._task, executor._connection
    environment = {}
    for level in task.environment if isinstance(task.environment, list) else [task.environment]:
        if isinstance(level, Mapping):
            environment.update((str(name), str(value)) for name, value in level.items())
    settings = {
        "module": task.action.split(".")[-1],
        "delegate_to": task.delegate_to or None,
        "check_mode": bool(task.check_mode),
        "become_user": connection.become.get_option("become_user") if connection.become else None,
        "environment": environment,
        "connection": "local" if connection.transport == "local" else "ssh",
    }
    if connection.transport == "ssh":
        settings["address"] = executor._play_context.remote_addr
        port = connection.get_option("port")
        settings["port"] = None if port is None else str(port)
        settings["remote_user"] = connection.get_option("remote_user")
    return plain(settings)


def command_line():
    """The options that a replay needs too. Extra variables may be secrets."""
    given = context.CLIARGS
    words = list(given["args"])
    for option, name in (("-i", "inventory"), ("-t", "tags"), ("--skip-tags", "skip_tags")):
        for value in given.get(name) or ():
            if (name, value) not in (("tags", "all"), ("inventory", "/etc/ansible/hosts")):
                words += [option, os.path.relpath(value) if name == "inventory" and os.path.exists(value) else value]
    for value in given.get("extra_vars") or ():
        words += ["-e", value if value.startswith("@") else "..."]
    for option, name in (("-l", "subset"), ("--start-at-task", "start_at_task"), ("-u", "remote_user")):
        if given.get(name):
            words += [option, given[name]]
    if given.get("connection") == "local":
        words += ["-c", "local"]
    return shlex.join(words + ["-b"] * bool(given.get("become")))


def serves_hidden_task():
    """Ansible renders a task's name and some keywords before any worker has it. Only the stack says for which task."""
    frame = sys._getframe()
    while frame:
        for name in ("self", "task"):
            task = frame.f_locals.get(name)
            if isinstance(task, Task) and task.no_log:
                return True
        frame = frame.f_back
    return False


class Recorder:
    def __init__(self, path, display):
        self.file = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_APPEND, 0o600)
        self.display = display
        self.directory = os.getcwd()
        # In a worker: one step for the task or for each item, and the lookups that belong to no step yet.
        self.steps = None
        self.lookups = []

    def write(self, *lines):
        data = "".join(json.dumps(line, ensure_ascii=False) + "\n" for line in lines).encode("utf-8", "replace")
        fcntl.lockf(self.file, fcntl.LOCK_EX)
        try:
            while data:
                data = data[os.write(self.file, data):]
        finally:
            fcntl.lockf(self.file, fcntl.LOCK_UN)

    def guard(self, function, *args):
        """A fault of the recorder must not fail a task."""
        try:
            return function(*args)
        except Exception as error:
            self.display.warning("kopsrun_shadow: the recording is incomplete (%s)" % type(error).__name__)

    def install(self):
        def wrap(name, wrapper):
            original = getattr(TaskExecutor, name)
            setattr(TaskExecutor, name, lambda executor, *args, **named: wrapper(executor, lambda: original(executor, *args, **named)))

        wrap("run", self.around_task)
        wrap("_execute", self.around_step)
        wrap("_get_action_handler_with_module_context", self.around_action)
        wrap("_poll_async_result", self.around_poll)
        load = lookup_loader.get
        lookup_loader.get = lambda name, *args, **named: self.watch_lookup(name, load(name, *args, **named))

    def around_task(self, executor, run):
        self.steps = []
        source = getattr(executor._task, "_ds", None)
        result = run()
        self.guard(self.write_task, executor, source, result)
        return result

    def around_step(self, executor, run):
        step = {"attempts": [], "checksums": []}
        self.steps.append(step)
        try:
            step["result"] = run()
            return step["result"]
        finally:
            no_log = executor._task.no_log
            step["no_log"] = no_log is True or bool(step.get("result", {}).get("_ansible_no_log", no_log))
            step["lookups"], self.lookups = self.lookups, []

    def around_action(self, executor, load):
        loaded = load()
        action, step = loaded[0], self.steps[-1]
        run = action.run

        def observed(*args, **named):
            if not step["attempts"]:
                step["args"] = self.guard(without_internal, executor._task.args) or {}
                step["settings"] = self.guard(settings_of, executor) or {}
                self.guard(self.watch_content, executor._task, action, step)
            # Stays None if the action raises: the result of the step is then that of this attempt.
            step["attempts"].append(None)
            result = run(*args, **named)
            step["attempts"][-1] = self.guard(without_internal, result)
            return result

        action.run = observed
        return loaded

    def around_poll(self, executor, poll):
        result = poll()
        self.steps[-1]["attempts"][-1] = self.guard(without_internal, result)
        return result

    def watch_content(self, task, action, step):
        """Results in check mode have no checksum, so it is taken where the `copy` action computes it."""

        def checksum(path):
            step["checksums"].append(hashing.checksum(path))
            return step["checksums"][-1]

        if task.action.split(".")[-1] in ("copy", "template"):
            for plugin in (type(action), action_loader.get("ansible.legacy.copy", class_only=True)):
                sys.modules[plugin.__module__].checksum = checksum

    def watch_lookup(self, name, plugin):
        short = name.split(".")[-1]
        if not hasattr(plugin, "run") or isinstance(plugin, type):
            return plugin
        if short in LIVE_LOOKUPS and (name == short or name.startswith(("ansible.", "community.general."))):
            return plugin
        run = plugin.run

        def observed(terms, *args, **named):
            given = {key: value for key, value in named.items() if key not in ("variables", "wantlist")}
            lookup = {"name": short, "terms": self.guard(plain, terms), "named": self.guard(plain, given), "values": None}
            try:
                values = run(terms, *args, **named)
                lookup["values"] = self.guard(plain, values)
                return values
            finally:
                if self.steps is not None:
                    self.lookups.append(lookup)
                elif not serves_hidden_task():
                    self.guard(self.write, dict(lookup, kind="lookup"))

        plugin.run = observed
        return plugin

    def write_task(self, executor, source, whole):
        task = executor._task
        line = {"kind": "step", "host": executor._host.name, "action": task.action, "name": ""}
        if getattr(source, "_data_source", None):
            file = os.path.realpath(source._data_source)
            inside = file.startswith(self.directory + os.sep)
            line.update(file=os.path.relpath(file, self.directory) if inside else file, line=source._line_number)
            line["name"] = str(source.get("name") or "")
        # A loop without items has no step of its own.
        steps = self.steps or [{"no_log": bool(task.no_log)}]
        steps[-1]["lookups"] = steps[-1].get("lookups", []) + self.lookups
        # The lookups of a loop's list are in its first step, and may hold the items of all.
        any_hidden = any(step["no_log"] for step in steps)
        lines = []
        for step in steps:
            result = step.pop("result", whole)
            attempts = step.get("attempts", [])
            if step["no_log"]:
                flags = {name: bool(result[name]) for name in ("changed", "failed", "skipped", "unreachable") if name in result}
                step = {"no_log": True, "attempts": [flags] if attempts else []}
            else:
                step["attempts"] = [without_internal(result) if attempt is None else attempt for attempt in attempts]
                step["lookups"] = [] if any_hidden else step["lookups"]
            lines.append(dict(line, outcome=outcome_of(result), **step))
        self.write(*lines)


class CallbackModule(CallbackBase):
    CALLBACK_VERSION = 2.0
    CALLBACK_TYPE = "notification"
    CALLBACK_NAME = "kopsrun_shadow"
    CALLBACK_NEEDS_ENABLED = False

    def __init__(self):
        super().__init__()
        # Removed, so that an ansible-playbook that a task starts does not record.
        path = os.environ.pop("KOPSRUN_SHADOW_RECORDING", None)
        self.disabled = not path
        self.first_play = True
        if not path:
            return
        self.recorder = Recorder(path, self._display)
        self.recorder.install()
        given = context.CLIARGS
        self.recorder.write({
            "kind": "start",
            "format": FORMAT,
            "ansible": __version__,
            "playbooks": list(given["args"]),
            "options": command_line(),
            "check": bool(given.get("check")),
            "diff": bool(given.get("diff")),
            "verbosity": self._display.verbosity,
        })

    def v2_playbook_on_start(self, playbook):
        self.recorder.write({"kind": "playbook"})

    def v2_playbook_on_play_start(self, play):
        if not self.first_play:
            return
        self.first_play = False
        # The run is about to change the fact cache, so the replay can't read it later.
        variables = play.get_variable_manager()
        for host in list(variables._inventory.hosts):
            facts = variables._fact_cache.get(host)
            if facts:
                self.recorder.write({"kind": "facts", "host": host, "facts": plain(facts)})

    def v2_playbook_on_stats(self, stats):
        hosts = {host: stats.summarize(host) for host in stats.processed}
        for counts in hosts.values():
            counts["failed"] = counts.pop("failures")
        self.recorder.write({"kind": "recap", "hosts": hosts})
