"""Action plugins. They run as they are; whatever they want done on the host, kopsrun does."""

import os
import shlex

from ansible.errors import AnsibleActionFail, AnsibleActionSkip, AnsibleConnectionFailure, AnsibleError
from ansible.playbook.play_context import PlayContext
from ansible.plugins import loader as loaders
from ansible.plugins.action import ActionBase
from ansible.template import Templar
from ansible.utils.unsafe_proxy import wrap_var
from kopsrun_modules import find_action, find_module, search_list
from kopsrun_tasks import new_task
from kopsrun_values import data_loader, decode, encode, variables


class UnsupportedCall(AnsibleError, AttributeError):
    """Also an `AttributeError`, so that a plugin can probe with `getattr`."""

    def __init__(self, what):
        super().__init__(f"the action plugin uses {what}, which kopsrun does not support")


class HostConnection:
    """Stands for the connection plugin. Privileges are escalated by kopsrun, so there is no become plugin."""

    become = None
    socket_path = None
    allow_executable = True
    _remote_is_local = False

    def __init__(self, call, transport):
        self.call = call
        self.transport = self._load_name = transport
        self._shell = loaders.shell_loader.get("sh")
        self._shell.set_options()

    def exec_command(self, cmd, in_data=None, sudoable=True):
        try:
            stdin = in_data.decode("utf-8") if isinstance(in_data, bytes) else in_data
        except UnicodeDecodeError:
            raise UnsupportedCall("`in_data` that is not UTF-8") from None
        result = self.call.ask(what="command", line=cmd, stdin=stdin, escalate=bool(sudoable))
        if "rc" not in result:
            raise AnsibleError(result.get("msg"))
        return result["rc"], result.get("stdout", "").encode(), result.get("stderr", "").encode()

    def put_file(self, in_path, out_path):
        result = self.call.ask(what="upload", source=os.path.abspath(os.fsdecode(in_path)), dest=os.fsdecode(out_path))
        if result.get("failed"):
            raise AnsibleError(f"failed to transfer file to {out_path}: {result.get('msg')}")

    def get_option(self, option, hostvars=None):
        raise KeyError(option)

    def __getattr__(self, name):
        raise UnsupportedCall(f"`_connection.{name}`")


def execute_module(self, module_name=None, module_args=None, tmp=None, task_vars=None, persist_files=False,
                   delete_remote_tmp=None, wrap_async=False, ignore_unknown_opts=False):
    if wrap_async:
        raise UnsupportedCall("`wrap_async`")
    name = module_name or self._task.action
    module = find_module(name, self._task.collections)
    if not module:
        raise AnsibleError(f"The module {name} was not found in configured module paths")
    call = self._connection.call
    result = call.ask(
        what="module",
        name=module.resolved_fqcn or name,
        path=module.plugin_resolved_path,
        args=encode(self._task.args if module_args is None else module_args),
        check=bool(self._task.check_mode),
        diff=bool(self._task.diff),
        ignore_unknown=ignore_unknown_opts,
    )
    for stream in ("stdout", "stderr"):
        if isinstance(result.get(stream), str):
            result.setdefault(stream + "_lines", result[stream].splitlines())
    return wrap_var(result)


def make_tmp_path(self, remote_user=None):
    """The directory belongs to the user that modules run as, like the uploads: nobody else needs rights on it."""
    result = self._low_level_execute_command('mktemp -d "${TMPDIR:-/tmp}/ansible-tmp-XXXXXXXXXX"')
    if result["rc"] != 0:
        raise AnsibleError(f"Failed to create temporary directory. {result['stderr']}")
    self._cleanup_remote_tmp = True
    self._connection._shell.tmpdir = result["stdout"].strip() + "/"
    return self._connection._shell.tmpdir


def remove_tmp_path(self, tmp_path, force=False):
    tmp_path = tmp_path or self._connection._shell.tmpdir
    if tmp_path and (force or self._should_remove_tmp_path(tmp_path)):
        self._low_level_execute_command("rm -rf -- " + shlex.quote(tmp_path))
        self._connection._shell.tmpdir = None


def fixup_perms(self, remote_paths, remote_user=None, execute=True):
    if execute:
        self._low_level_execute_command(shlex.join(["chmod", "u+x", *remote_paths]))
    return remote_paths


def expand_user(self, path, sudoable=True, pathsep=None):
    """Ansible would ask the become plugin whose home `~` is."""
    user = self._play_context.become_user
    if sudoable and user and path.split("/")[0] == "~":
        path = "~" + user + path[1:]
    return expand_for_login(self, path, sudoable, pathsep)


def configure_module(self, *args, **named):
    raise UnsupportedCall("`_configure_module`")


expand_for_login = ActionBase._remote_expand_user
ActionBase._remote_expand_user = expand_user
ActionBase._execute_module = execute_module
ActionBase._make_tmp_path = make_tmp_path
ActionBase._remove_tmp_path = remove_tmp_path
ActionBase._fixup_perms2 = fixup_perms
ActionBase._configure_module = configure_module


def load_plugin(request, call, known):
    loader, collections = data_loader(call), search_list(request)
    # Keywords are rendered already, perhaps from a host's text: Ansible's templar must not render them again.
    task = new_task(args=decode(request["args"], call), collections=collections, **wrap_var(request["task"]))
    task.search, task._loader = request["search"], loader
    task.environment = [wrap_var(request["environment"])]
    context = PlayContext()
    for name, value in request["play_context"].items():
        setattr(context, name, wrap_var(value))
    plugin = loaders.action_loader.get(
        find_action(task.action, collections) or task.action,
        task=task,
        connection=HostConnection(call, context.connection),
        play_context=context,
        loader=loader,
        templar=Templar(loader=loader, variables=known),
        shared_loader_obj=loaders,
        collection_list=collections,
    )
    if plugin is None:
        raise AnsibleError(f"the handler '{task.action}' was not found")
    if getattr(plugin, "BYPASS_HOST_LOOP", False) and not task.run_once:
        raise UnsupportedCall("`BYPASS_HOST_LOOP` in a task without `run_once`")
    return plugin


def run_plugin(request, call):
    known = variables(call)
    plugin = load_plugin(request, call, known)
    try:
        result = plugin.run(task_vars=known)
    finally:
        plugin.cleanup()
    for name in ("add_host", "add_group", "ansible_stats"):
        if name in result:
            raise UnsupportedCall(f"`{name}` in its result")
    return result


def run(request, call):
    """Some exceptions become results, as in Ansible's task executor. The others end the task."""
    try:
        result = run_plugin(request, call)
    except (AnsibleActionFail, AnsibleActionSkip) as error:
        result = error.result
    except AnsibleConnectionFailure as error:
        result = {"unreachable": True, "msg": str(error)}
    except AnsibleError:
        raise
    except Exception as error:
        raise AnsibleError(f"Unexpected failure during module execution: {error}") from None
    return encode(result)
