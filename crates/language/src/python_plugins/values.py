"""Values between kopsrun and plugins; values.rs describes their form."""

import datetime
import math
import secrets
from collections.abc import Iterable, Mapping

from ansible.release import __version__

# Later versions mark what may be templated, and not what must not be: a host's text would need other handling.
if tuple(map(int, __version__.split(".")[:2])) > (2, 18):
    raise ImportError(f"plugins need ansible-core 2.18, and {__version__} is installed")

from ansible.parsing.dataloader import DataLoader
from ansible.parsing.vault import VaultLib, VaultSecret
from ansible.parsing.yaml.objects import AnsibleVaultEncryptedUnicode
from ansible.template import AnsibleUndefined
from ansible.utils.unsafe_proxy import AnsibleUnsafeText
from ansible.vars.hostvars import HostVars
from jinja2 import Undefined

OMIT = "__omit_place_holder__" + secrets.token_hex(20)


class RemoteMapping(Mapping):
    """`hostvars` and its like, which kopsrun renders entry by entry."""

    def __init__(self, call, number):
        self._call, self._number = call, number

    def __getitem__(self, key):
        found = self._call.ask(what="item", object=self._number, key=encode(key))
        if not found:
            raise KeyError(key)
        return decode(found[0], self._call)

    def __iter__(self):
        return iter(decode(self._call.ask(what="keys", object=self._number), self._call))

    def __len__(self):
        return sum(1 for _ in self)

    def __deepcopy__(self, memo):
        return self

    def __repr__(self):
        return repr(dict(self))


# Ansible's templates pass such a mapping on without rendering all of it.
HostVars.register(RemoteMapping)


def vault_secrets(call):
    return [(name, VaultSecret(bytes.fromhex(password))) for name, password in call.request["vault"]]


def data_loader(call):
    loader = DataLoader()
    loader.set_basedir(call.request.get("basedir") or ".")
    loader.set_vault_secrets(vault_secrets(call))
    return loader


def variables(call):
    """All variables as they were written, which is how Ansible gives them to plugins."""
    found = decode(call.ask(what="variables"), call)
    found = {str.__str__(name): value for name, value in found.items()}
    found.update(omit=OMIT, ansible_search_path=call.request["search"])
    found["vars"] = dict(found)
    return found


def decode(value, call):
    if not isinstance(value, list):
        return value
    tag, *parts = value
    if tag in ("list", "tuple", "dict"):
        items = [decode(part, call) for part in parts]
        return dict(zip(items[::2], items[1::2])) if tag == "dict" else tuple(items) if tag == "tuple" else items
    if tag == "vault":
        sealed = AnsibleVaultEncryptedUnicode(parts[0])
        sealed.vault = VaultLib(vault_secrets(call))
        return sealed
    if tag == "object":
        return RemoteMapping(call, *parts)
    return SCALARS[tag](*parts)


SCALARS = {
    "data": AnsibleUnsafeText,
    "int": int,
    "float": float,
    "omit": lambda: OMIT,
    "datetime": datetime.datetime.fromisoformat,
    "undefined": lambda name, hint: AnsibleUndefined(name=name, hint=hint),
}


def encode(value):
    if isinstance(value, Undefined):
        return ["undefined", str(value._undefined_name), value._undefined_message]
    if value is None or isinstance(value, bool):
        return value
    if isinstance(value, int):
        return int(value) if abs(value) < 2**63 else ["int", str(value)]
    if isinstance(value, float):
        return float(value) if math.isfinite(value) else ["float", str(value)]
    if isinstance(value, str):
        return ["omit"] if value == OMIT else value
    if isinstance(value, (bytes, bytearray)):
        try:
            return value.decode("utf-8")
        except UnicodeDecodeError:
            raise ValueError("the plugin returned bytes that are not UTF-8: encode them in the plugin, for example in base64") from None
    if isinstance(value, AnsibleVaultEncryptedUnicode):
        return value.data
    if isinstance(value, RemoteMapping):
        return ["object", value._number]
    if isinstance(value, Mapping):
        return ["dict", *(encode(part) for entry in value.items() for part in entry)]
    if isinstance(value, datetime.datetime) and value.tzinfo is None:
        return ["datetime", value.isoformat(" ", "microseconds")]
    # An address range can be iterated too, but is meant as its text.
    if isinstance(value, Iterable) and (type(value).__str__ is object.__str__ or isinstance(value, (list, tuple))):
        return ["tuple" if isinstance(value, tuple) else "list", *map(encode, value)]
    return str(value)
