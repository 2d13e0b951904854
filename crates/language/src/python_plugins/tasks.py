"""Ansible's objects for a task, with what kopsrun knows of it."""

from ansible.playbook.task import Task


class TaskRole:
    def __init__(self, name, path):
        self._role_name, self._role_path = name, path

    def get_name(self, include_role_fqcn=True):
        return self._role_name

    __str__ = get_name


class KnownTask(Task):
    """A task that wasn't loaded from a file, so it has no parents to ask."""

    place = ""
    search = ()

    def get_path(self):
        return self.place

    def get_search_path(self):
        return list(self.search)

    def copy(self, exclude_parent=False, exclude_tasks=False):
        copy = super().copy(exclude_parent, exclude_tasks)
        copy.place, copy.search, copy.args = self.place, self.search, dict(self.args)
        return copy


def new_task(place, role, role_path=None, kind=KnownTask, **fields):
    task = kind()
    task.place = (place or "").rpartition(":")[0]
    task._role = role and TaskRole(role, role_path)
    for name, value in fields.items():
        setattr(task, name, value)
    return task
