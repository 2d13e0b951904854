"""Serves the calls of kopsrun, in lines of JSON. Each call has an id and a thread, and may ask questions before it answers.

Ansible forks for each task, so neither its loaders nor plugins expect threads: one call runs at a time. The others run
while it waits for kopsrun (a module on a host, a variable), a program or a file lock, or sleeps.
"""

import contextlib
import fcntl
import importlib
import io
import json
import os
import queue
import signal
import subprocess
import sys
import threading
import time
import traceback

REQUESTS = os.fdopen(os.dup(0), "rb")
ANSWERS = os.fdopen(os.dup(1), "wb")
WRITING = threading.Lock()
RUNNING = threading.Lock()
THREAD = threading.local()
CALLS = {}
# Called when there are new directories of plugins.
ON_NEW_DIRS = []


def send(message):
    line = json.dumps(message, ensure_ascii=False).encode("utf-8", "replace") + b"\n"
    with WRITING:
        ANSWERS.write(line)
        ANSWERS.flush()


def restore_integer(entries):
    """Reads the object that stands in a module's result for an integer beyond 64 bits (`host::BIG_INTEGER`)."""
    if len(entries) == 1 and isinstance(digits := entries.get("__kopsrun_int"), str):
        with contextlib.suppress(ValueError):
            return int(digits)
    return entries


def is_importing() -> bool:
    return any(frame.f_code.co_filename.startswith("<frozen importlib") for frame, _ in traceback.walk_stack(sys._getframe()))


@contextlib.contextmanager
def waiting():
    """Lets other calls run meanwhile. A thread that a plugin has started has no turn to give away."""
    # An import keeps its turn: the next call would wait for the same module, and never give the turn back.
    has_turn = getattr(THREAD, "has_turn", False) and not is_importing()
    if has_turn:
        THREAD.has_turn = False
        RUNNING.release()
    try:
        yield
    finally:
        if has_turn:
            RUNNING.acquire()
            THREAD.has_turn = True


class CallClosed(BaseException):
    """kopsrun no longer waits for the call. Plugins that catch `Exception` must not go on."""


class Call:
    def __init__(self, request):
        self.request = request
        self.replies = queue.SimpleQueue()
        self.closed = False

    def ask(self, **question):
        if not self.closed:
            with waiting():
                send({"id": self.request["id"], "question": question})
                reply = self.replies.get()
        if self.closed:
            raise CallClosed()
        return reply["reply"]

    def run(self):
        request = self.request
        with RUNNING:
            THREAD.has_turn = True
            try:
                add_dirs(request["dirs"])
                module, function = request["call"].split(".")
                message = {"answer": getattr(importlib.import_module("kopsrun_" + module), function)(request, self)}
            except BaseException as error:
                undefined = type(error).__name__ in ("UndefinedError", "AnsibleUndefinedVariable")
                message = {"error": {"message": str(error) or type(error).__name__, "undefined": undefined}}
            sys.stdout.flush()
            sys.stderr.flush()
        del CALLS[request["id"]]
        send({"id": request["id"], **message})


class PrintedText(io.RawIOBase):
    """What Ansible and plugins print goes through kopsrun, which owns the terminal."""

    def __init__(self, stream):
        self.stream = stream

    def writable(self):
        return True

    def write(self, data):
        send({self.stream: bytes(data).decode("utf-8", "replace")})
        return len(data)


KNOWN_DIRS = {"playbooks": [], "plugins": []}


def add_dirs(dirs):
    """Directories of playbooks and roles become known while kopsrun reads them."""
    from ansible.plugins import loader
    from ansible.utils.collection_loader import AnsibleCollectionConfig

    if dirs == KNOWN_DIRS:
        return
    if dirs["playbooks"] != KNOWN_DIRS["playbooks"]:
        AnsibleCollectionConfig.playbook_paths = dirs["playbooks"]
    for kind, directory in dirs["plugins"]:
        getattr(loader, kind + "_loader").add_directory(directory)
    KNOWN_DIRS.update(dirs)
    for forget in ON_NEW_DIRS:
        forget()


def start_ansible(settings):
    from ansible.plugins.loader import init_plugin_loader
    from ansible.utils.collection_loader import _collection_finder
    from ansible.utils.display import Display

    if settings["only_reads"]:
        # Ansible makes locks for its workers, which are files in /dev/shm. Here it has no workers, and may write no files.
        import multiprocessing.context

        multiprocessing.context.BaseContext.Lock = lambda self: threading.Lock()
        # To find a file in a collection, Ansible imports the packages around it.
        _collection_finder._AnsibleCollectionPkgLoaderBase.get_code = lambda self, name: None
    init_plugin_loader(settings["collections"])
    Display().verbosity = settings["verbosity"]


def serve(settings):
    signal.signal(signal.SIGINT, signal.SIG_DFL)
    # Programs that plugins start must not get between the lines.
    nothing = os.open(os.devnull, os.O_RDWR)
    os.dup2(nothing, 0)
    os.dup2(nothing, 1)
    # A call that blocks with its turn would stop all others, also the one that holds its file lock.
    for owner, name in [(time, "sleep"), (fcntl, "flock"), (fcntl, "lockf"), (subprocess.Popen, "wait"), (subprocess.Popen, "communicate")]:
        setattr(owner, name, waiting()(getattr(owner, name)))
    try:
        start_ansible(settings)
    except Exception as error:
        send({"error": str(error)})
        return
    send({})
    for stream in ("stdout", "stderr"):
        setattr(sys, stream, io.TextIOWrapper(io.BufferedWriter(PrintedText(stream)), "utf-8", "replace", line_buffering=True))
    for line in REQUESTS:
        message = json.loads(line, object_hook=restore_integer)
        if "call" in message:
            call = CALLS[message["id"]] = Call(message)
            threading.Thread(target=call.run, daemon=True).start()
        elif call := CALLS.get(message["id"]):
            call.closed = "reply" not in message
            call.replies.put(message)
