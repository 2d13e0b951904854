"""Finds Ansible's modules and packs them."""

import json

from ansible.executor.module_common import modify_module
from ansible.parsing.dataloader import DataLoader
from ansible.plugins.loader import action_loader, module_loader, module_utils_loader
from ansible.template import Templar

TEMPLAR = Templar(loader=DataLoader(), variables={})
# Stands where the arguments go; no module holds it.
ARGUMENTS = {"kopsrun": "the arguments of the task"}


def search_list(request):
    """Makes the task's libraries known, and gives the collections in which its short names are searched."""
    for directory in request["library"]:
        module_loader.add_directory(directory)
    collections = request["collections"]
    # As for every task that names collections: Ansible's own modules are found all the same.
    if collections and not {"ansible.builtin", "ansible.legacy"}.intersection(collections):
        return collections + ["ansible.legacy"]
    return collections


def find_module(name, collections):
    context = module_loader.find_plugin_with_context(name, mod_type="", collection_list=collections)
    return context if context.resolved and context.plugin_resolved_path else None


def find_action(name, collections):
    """The name of a task's action plugin, which the routing of its collection may choose."""
    module = find_module(name, collections)
    if module and module.action_plugin:
        return module.action_plugin
    return name if action_loader.has_plugin(name, collection_list=collections) else None


def find(request, call):
    name, collections = request["name"], search_list(request)
    module, action = find_module(name, collections), find_action(name, collections)
    if module:
        return {"name": module.resolved_fqcn or name, "path": module.plugin_resolved_path, "action": bool(action)}
    if action:
        return {"name": name, "path": action_loader.find_plugin(action, collection_list=collections), "action": True}
    return None


def pack(request, call):
    for directory in request["module_utils"]:
        module_utils_loader.add_directory(directory, with_subdir=False)
    data, style, _ = modify_module(
        request["name"],
        request["path"],
        dict(ARGUMENTS),
        TEMPLAR,
        task_vars={"ansible_python_interpreter": "/usr/bin/python3"},
        module_compression="ZIP_DEFLATED",
    )
    text = data.decode("utf-8")
    literal = repr(json.dumps({"ANSIBLE_MODULE_ARGS": ARGUMENTS}))
    if style != "new" or text.count(literal) != 1:
        raise ValueError("it isn't packed as modules of ansible-core 2.18 are")
    return text.split(literal)
