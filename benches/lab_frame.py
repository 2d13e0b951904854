"""What the benchmarks of a whole cluster share: a lab, a process in its network, and the measurement of one command."""

import collections
import os
import pathlib
import subprocess
import sys
import tempfile
import time

LAB = pathlib.Path(__file__).resolve().parent.parent / "lab/lab"
Measurement = collections.namedtuple("Measurement", "began seconds cpu_seconds megabytes lines")


def lab(*words, stdin=""):
    return subprocess.run([LAB, *words], input=stdin, text=True, stdout=subprocess.PIPE, check=True).stdout


def write_inventory(home):
    (home / "inventory.yml").write_text(lab("inventory", "--known-hosts", f"{home}/known"))


def pause_controllers(*hosts):
    """Otherwise they would notice within a minute that the simulated nodes have no kubelet."""
    for host in hosts:
        lab("sh", host, "pkill", "-STOP", "-f", "^/[^ ]*kube-(controller-manager|scheduler)")


def start(home, argv, output):
    return subprocess.Popen(argv, cwd=home, stdin=subprocess.DEVNULL, stdout=output, stderr=output, env={"PATH": os.environ["PATH"], "HOME": str(home)})


def measure(home, argv, wanted):
    """The output must have `wanted`."""
    with (home / "output").open("w") as output:
        began = time.monotonic()
        process = start(home, argv, output)
        usage, seconds = os.wait4(process.pid, 0)[2], time.monotonic() - began
    # Line by line: the peak memory of a child is at least that of this process.
    with (home / "output").open() as output:
        found = [wanted in line for line in output]
    if not any(found):
        sys.exit(f"{argv}: no '{wanted}' in:\n{(home / 'output').read_text()[-3000:]}")
    return Measurement(began, seconds, usage.ru_utime + usage.ru_stime, usage.ru_maxrss * 1024 / 1e6, len(found))


def main(usage, make_lab, measure_all):
    """Calls `make_lab(home)`, and then `measure_all(home, program, *numbers)` in the lab's network."""
    script, *words = sys.argv
    if not words:
        sys.exit(usage)
    if words[0] == "--inside":
        return measure_all(pathlib.Path(words[1]), words[2], *map(int, words[3:]))
    os.environ.update(LAB=f"bench-{os.path.basename(script)}", LAB_ETCD="quick")
    with tempfile.TemporaryDirectory() as home:
        try:
            make_lab(pathlib.Path(home))
            inside = [os.path.abspath(script), "--inside", home, os.path.abspath(words[0]), *words[1:]]
            sys.exit(subprocess.run([LAB, "in", sys.executable, *inside]).returncode)
        finally:
            lab("down")
