"""The only Python in the command line. The first line of standard input has the other files, and the settings."""

import sys

# The current directory may be anybody's: nothing is imported from it.
sys.path[:] = [path for path in sys.path if path]

import importlib.util
import json

START = json.loads(sys.stdin.buffer.readline())


class SentSources:
    """Imports the files that kopsrun has sent, each when it is first needed."""

    def find_spec(self, name, path=None, target=None):
        return importlib.util.spec_from_loader(name, self) if name in START["sources"] else None

    def create_module(self, spec):
        return None

    def exec_module(self, module):
        exec(compile(START["sources"][module.__name__], module.__name__, "exec"), module.__dict__)


sys.meta_path.insert(0, SentSources())
importlib.import_module("kopsrun_server").serve(START["settings"])
