# /// script
# requires-python = ">=3.15"
# dependencies = ["jinja2", "pyyaml"]
# ///
"""Lists the names of Ansible that checkouts of kubespray use: `pipx run list_names.py CHECKOUT... > names.txt`.

It reads `playbooks/` and `roles/`, without the roles' own tests. Each line is a kind and a name.
PyYAML and Jinja2 parse the files, so that the list doesn't depend on what kopsrun understands.
"""

import sys
from collections.abc import Iterator
from pathlib import Path

import yaml
from jinja2 import Environment, TemplateSyntaxError, nodes

type Names = Iterator[tuple[str, str]]

JINJA = Environment(extensions=["jinja2.ext.do", "jinja2.ext.loopcontrols"])

# Any other key of a task counts as a module, so a keyword that is missing here fails the test.
TASK_KEYWORDS = frozenset(
    """action always any_errors_fatal args async become become_exe become_flags become_method become_user
    block changed_when check_mode collections connection debugger delay delegate_facts delegate_to diff
    environment failed_when ignore_errors ignore_unreachable listen local_action loop loop_control
    module_defaults name no_log notify poll port register remote_user rescue retries run_once tags
    throttle timeout until vars when""".split()  # noqa: SIM905
)
TASK_LISTS = ("pre_tasks", "tasks", "post_tasks", "handlers", "block", "rescue", "always")
CONDITIONS = frozenset({"when", "changed_when", "failed_when", "until", "that"})
# The arguments of these modules are names of variables.
OPEN_MODULES = frozenset({"set_fact", "add_host"})
# The filters that take the name of a plugin: its kind, and the position of that argument.
CALLERS = {
    "map": ("filter", 0),
    "select": ("test", 0),
    "reject": ("test", 0),
    "selectattr": ("test", 1),
    "rejectattr": ("test", 1),
}


def list_constant(kind: str, arguments: list[nodes.Expr], position: int) -> Names:
    match arguments[position:]:
        case [nodes.Const(value=str(name)), *_]:
            yield kind, name


def list_in_template(text: str, file: Path) -> Names:
    try:
        template = JINJA.parse(text)
    except TemplateSyntaxError as error:
        print(f"{file}: Jinja2 can't parse a template: {error}", file=sys.stderr)
        return

    for test in template.find_all(nodes.Test):
        yield "test", test.name
    for applied in template.find_all(nodes.Filter):
        yield "filter", applied.name
        if caller := CALLERS.get(applied.name):
            yield from list_constant(caller[0], applied.args, caller[1])
    for call in template.find_all(nodes.Call):
        if isinstance(call.node, nodes.Name) and call.node.name in {"lookup", "query", "q"}:
            yield from list_constant("lookup", call.args, 0)


def list_in_value(value: object, file: Path, is_condition: bool = False) -> Names:
    match value:
        case str() if "{{" in value or "{%" in value:
            yield from list_in_template(value, file)
        case str() if is_condition:
            yield from list_in_template("{{ " + value + " }}", file)
        case list():
            for item in value:
                yield from list_in_value(item, file, is_condition)
        case dict():
            for key, item in value.items():
                yield from list_in_value(item, file, key in CONDITIONS)


def list_in_task_lists(owner: dict) -> Names:
    for key in TASK_LISTS:
        for task in owner.get(key) or []:
            yield from list_in_task(task)


def list_in_task(task: dict) -> Names:
    for key, value in task.items():
        if key in TASK_KEYWORDS:
            yield "task-keyword", key
        elif key.startswith("with_"):
            yield "lookup", key.removeprefix("with_")
        else:
            yield "module", key
            if key.rpartition(".")[2] not in OPEN_MODULES:
                for arguments in (value, task.get("args")):
                    if isinstance(arguments, dict):
                        yield from (("argument", f"{key} {name}") for name in arguments)
    yield from list_in_task_lists(task)


def list_in_file(file: Path, parts: tuple[str, ...]) -> Names:
    if "templates" in parts:
        yield from list_in_template(file.read_text(), file)
        return
    if file.suffix not in {".yml", ".yaml"} or "files" in parts:
        return

    document = yaml.load(file.read_text(), yaml.BaseLoader)
    yield from list_in_value(document, file)
    if parts[0] == "playbooks":
        for play in document:
            yield from (("play-keyword", key.removeprefix("ansible.builtin.")) for key in play)
            yield from list_in_task_lists(play)
    elif "tasks" in parts or "handlers" in parts:
        yield from list_in_task_lists({"tasks": document})


def list_in_checkout(checkout: Path) -> Names:
    for folder in ("playbooks", "roles"):
        if not (checkout / folder).is_dir():
            sys.exit(f"{checkout} has no {folder}/")
        for file in (checkout / folder).rglob("*"):
            parts = file.relative_to(checkout).parts
            if file.is_file() and "molecule" not in parts:
                yield from list_in_file(file, parts)


def main() -> None:
    checkouts = [Path(argument) for argument in sys.argv[1:]]
    if not checkouts:
        sys.exit(__doc__)
    for kind, name in sorted({found for checkout in checkouts for found in list_in_checkout(checkout)}):
        print(kind, name)


if __name__ == "__main__":
    main()
