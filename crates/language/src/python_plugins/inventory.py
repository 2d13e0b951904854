"""Inventory plugins."""

from ansible.errors import AnsibleError
from ansible.inventory.data import InventoryData
from ansible.plugins.loader import inventory_loader
from kopsrun_values import data_loader, encode


def read(request, call):
    """The hosts and groups that a plugin makes of a source; None when the source isn't for it."""
    name, path = request["name"], request["path"]
    plugin = inventory_loader.get(name)
    if plugin is None:
        raise AnsibleError(f"inventory config '{path}' specifies unknown plugin '{name}'")
    if not plugin.verify_file(path):
        return None
    data = InventoryData()
    data.current_source = path
    plugin.parse(data, data_loader(call), path, cache=True)
    if getattr(plugin, "_cache", None) is not None and hasattr(plugin, "update_cache_if_changed"):
        plugin.update_cache_if_changed()
    for host in data.hosts.values():
        # kopsrun sets these for the source that names a host first.
        host.vars.pop("inventory_file", None)
        host.vars.pop("inventory_dir", None)
    return {
        "hosts": [{"name": host.name, "vars": encode(host.vars)} for host in data.hosts.values()],
        "groups": [
            {
                "name": group.name,
                "hosts": [host.name for host in group.hosts],
                "children": [child.name for child in group.child_groups],
                "vars": encode({**group.vars, **({"ansible_group_priority": group.priority} if group.priority != 1 else {})}),
            }
            for group in data.groups.values()
        ],
    }
