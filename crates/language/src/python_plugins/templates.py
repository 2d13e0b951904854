"""Filters, tests and lookups."""

import functools
import os

import ansible
from ansible.errors import AnsibleError, AnsibleLookupError, AnsibleOptionsError, AnsibleUndefinedVariable
from ansible.module_utils.common.collections import is_sequence
from ansible.parsing.dataloader import DataLoader
from ansible.plugins import loader as loaders
from ansible.template import Templar
from ansible.template.vars import AnsibleJ2Vars
from jinja2 import TemplateSyntaxError, UndefinedError
from kopsrun_server import ON_NEW_DIRS
from kopsrun_values import data_loader, decode, encode, variables


@functools.lru_cache(maxsize=None)
def find_function(kind, name):
    return getattr(Templar(loader=DataLoader()).environment, kind + "s")[name]


ON_NEW_DIRS.append(find_function.cache_clear)


def exists(request, call):
    """Whether there is such a plugin. Only filters and tests have to be imported for that: their files may have any name."""
    kind, name = request["kind"], request["name"]
    loader = getattr(loaders, kind + "_loader")
    if kind not in ("filter", "test"):
        return loader.has_plugin(name)
    try:
        find_function(kind, name)
        # What replaces a built-in one lies outside of Ansible.
        return not request["built_in"] or not loader.get(name)._original_path.startswith(os.path.dirname(ansible.__file__) + os.sep)
    except (TemplateSyntaxError, AttributeError, KeyError):
        return False


def apply(request, call):
    function = find_function(request["kind"], request["name"])
    args, named = decode(request["args"], call), decode(request["named"], call)
    if wanted := getattr(function, "jinja_pass_arg", None):
        templar = Templar(loader=data_loader(call), variables=variables(call) if wanted.name == "context" else {})
        template = templar.environment.from_string("")
        context = template.new_context(AnsibleJ2Vars(templar, template.globals), shared=True)
        args.insert(0, {"context": context, "eval_context": context.eval_ctx, "environment": templar.environment}[wanted.name])
    return encode(function(*args, **named))


def lookup(request, call):
    name, loader, known = request["name"], data_loader(call), variables(call)
    plugin = loaders.lookup_loader.get(name, loader=loader, templar=Templar(loader=loader, variables=known))
    if plugin is None:
        raise AnsibleError(f"lookup plugin ({name}) not found")
    try:
        found = plugin.run(decode(request["args"], call), variables=known, **decode(request["named"], call))
    except (AnsibleUndefinedVariable, UndefinedError, AnsibleOptionsError, AnsibleLookupError):
        raise
    except Exception as error:
        raise AnsibleError(
            f"An unhandled exception occurred while running the lookup plugin '{name}'. "
            f"Error was a {type(error)}, original message: {error}",
            orig_exc=error,
        ) from None
    if not is_sequence(found):
        raise AnsibleError(f"The lookup plugin '{name}' was expected to return a list, got '{type(found)}' instead.")
    return encode(list(found))
