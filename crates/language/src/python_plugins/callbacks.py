"""Callback plugins: the events of a run record become the calls that Ansible makes."""

import os
from types import SimpleNamespace

import ansible
from ansible import context
from ansible.executor.stats import AggregateStats
from ansible.executor.task_result import TaskResult
from ansible.inventory.host import Host
from ansible.parsing.dataloader import DataLoader
from ansible.playbook import Playbook
from ansible.playbook.play import Play
from ansible.playbook.task_include import TaskInclude
from ansible.plugins.loader import callback_loader
from ansible.utils.context_objects import CLIArgs
from ansible.utils.display import Display
from ansible.utils.unsafe_proxy import wrap_var
from kopsrun_tasks import KnownTask, new_task

PLUGINS = []
# By name, with and without the role: results name their task, and hosts may be at different ones.
TASKS = {}
# Results of the items so far, by host.
ITEMS = {}
# Callbacks for notes, by their text.
NOTES = {}


class KnownInclude(KnownTask, TaskInclude):
    """Callbacks tell includes by their class."""


def add_plugin(name):
    try:
        plugin = callback_loader.get(name)
        plugin.set_options()
        PLUGINS.append(plugin)
    except Exception as error:
        Display().warning(f"Skipping callback '{name}', unable to load due to: {error}")


def load(request, call):
    """Loads the callbacks that settings name, and those of directories that need no setting. Answers whether there are any."""
    context.CLIARGS = CLIArgs(request["options"])
    NOTES.update(request["notes"])
    names = [name for name in request["enabled"] if not is_for_stdout(callback_loader.get(name, class_only=True))]
    for plugin in callback_loader.all(class_only=True):
        name = os.path.splitext(os.path.basename(plugin._original_path))[0]
        needs_setting = getattr(plugin, "CALLBACK_NEEDS_ENABLED", getattr(plugin, "CALLBACK_NEEDS_WHITELIST", False))
        is_own = plugin._original_path.startswith(os.path.dirname(ansible.__file__) + os.sep)
        if not (is_own or needs_setting or is_for_stdout(plugin) or name in names + request["built_in"]):
            names.append(name)
    for name in filter(None, [request["stdout"], *names]):
        add_plugin(name)
    return bool(PLUGINS)


def is_for_stdout(plugin):
    return getattr(plugin, "CALLBACK_TYPE", "") == "stdout"


def send(method, *args, **named):
    for plugin in PLUGINS:
        for name in () if getattr(plugin, "disabled", False) else (method, "v2_on_any"):
            function = getattr(plugin, name, None) or getattr(plugin, name.removeprefix("v2_"), None)
            try:
                if function:
                    function(*(arg.clean_copy() if isinstance(arg, TaskResult) else arg for arg in args), **named)
            except Exception as error:
                Display().warning(f"Failure using method ({method}) in callback plugin ({plugin}): {error}")


def task_result(event, **more):
    data = {**(event.get("result") or {}), **more}
    for stream in ("stdout", "stderr"):
        if "rc" in data and isinstance(data.get(stream), str):
            data.setdefault(stream + "_lines", data[stream].splitlines())
    if event.get("status") in ("ok", "changed"):
        data["changed"] = event["status"] == "changed"
    if event.get("detail") in ("always", "never"):
        data["_ansible_verbose_always" if event["detail"] == "always" else "_ansible_verbose_override"] = True
    if "diff" in event:
        data["diff"] = event["diff"]
    task = find_task(event["task"])
    delegate = event.get("delegate", {})
    task.delegate_to = delegate.get("name")
    if task.delegate_to:
        data["_ansible_delegated_vars"] = {"ansible_host": delegate.get("address", task.delegate_to)}
    return TaskResult(Host(event["host"]), task, wrap_var(data), {"name": event["task"]} if not task._role else {})


def find_task(name):
    return TASKS.get(name) or TASKS.get(None) or new_task(None, None, name=name, action="meta", args={})


def send_end(status, result):
    if status in ("ok", "changed"):
        send("v2_runner_on_ok", result)
    elif status == "skipped":
        send("v2_runner_on_skipped", result)
    elif result.is_unreachable():
        send("v2_runner_on_unreachable", result)
    else:
        send("v2_runner_on_failed", result, ignore_errors=status == "ignored")


def on_playbook_started(event):
    playbook = Playbook(DataLoader())
    playbook._file_name, playbook._basedir = event["path"], os.path.dirname(os.path.abspath(event["path"]))
    send("v2_playbook_on_start", playbook)


def on_play_started(event):
    play = Play()
    play.name, play.hosts, play.check_mode = event["name"], event["hosts"], event["check"]
    send("v2_playbook_on_play_start", play)


def on_task_started(event):
    action = event.get("action") or event.get("module") or "meta"
    kind = KnownInclude if event.get("module") in ("include_tasks", "include_role") else KnownTask
    task = new_task(event.get("place"), event.get("role"), kind=kind, name=event["name"], action=action, args={}, check_mode=event["check"])
    TASKS[None] = TASKS[event["name"]] = TASKS[task.get_name()] = task
    if event["handler"]:
        send("v2_playbook_on_handler_task_start", task)
    else:
        send("v2_playbook_on_task_start", task, is_conditional=False)


def on_host_started(event):
    send("v2_runner_on_start", Host(event["host"]), find_task(event["task"]))


def on_host_result(event):
    status, is_item = event["status"], "item" in event
    result = task_result(event, **({"_ansible_item_label": event["item"]} if is_item else {}))
    if "diff" in event and status in ("ok", "changed"):
        send("v2_on_file_diff", result)
    if not is_item:
        ITEMS.pop(event["host"], None)
        return send_end(status, result)
    result._task.loop = [event["item"]]
    ITEMS.setdefault(event["host"], []).append(result._result)
    end = {"ok": "ok", "changed": "ok", "skipped": "skipped"}.get(status, "failed")
    send("v2_runner_item_on_" + end, result)


def on_loop_finished(event):
    send_end(event["status"], task_result(event, results=ITEMS.pop(event["host"], [])))


def on_retrying(event):
    send("v2_runner_retry", task_result(event))


def on_included(event):
    item = {"item": event["item"]} if "item" in event else {}
    hosts = [Host(name) for name in event["hosts"]]
    send("v2_playbook_on_include", SimpleNamespace(_filename=event["path"], _hosts=hosts, _args={}, _vars=item, _task=find_task(None)))


def on_notified(event):
    send("v2_playbook_on_notify", new_task(None, None, name=event["handler"], args={}), Host(event["host"]))


def on_note(event):
    if event["text"] in NOTES:
        send(NOTES[event["text"]])


def on_stats(event):
    stats = AggregateStats()
    for host, counts in event["hosts"].items():
        stats.processed[host] = 1
        for name, count in counts.items():
            if count:
                getattr(stats, {"failed": "failures", "unreachable": "dark"}.get(name, name))[host] = count
    stats.custom = wrap_var(event.get("custom", {}))
    send("v2_playbook_on_stats", stats)


def notify(request, call):
    event = request["event"]
    if handler := globals().get("on_" + event["event"]):
        # Names and items may have a host's text.
        handler(wrap_var(event))
