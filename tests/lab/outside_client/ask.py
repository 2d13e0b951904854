"""Asks Services and the API ten times a second until its input ends. Prints the result as JSON.

Of many Services it asks four at a time, in turn.
Each request has a new connection, two seconds, and no second try. The current directory has the administrator's credentials.
"""

import http.client
import itertools
import json
import select
import ssl
import sys
import time
from concurrent.futures import ThreadPoolExecutor

SERVICES, API = sys.argv[1].split(","), sys.argv[2]
TURNS = itertools.cycle(SERVICES)
TLS = ssl.create_default_context(cafile="ca.crt")
TLS.load_cert_chain("crt", "key")
# The name of the virtual IP is only in the nodes' /etc/hosts.
TLS.check_hostname = False
TLS.verify_flags &= ~ssl.VERIFY_X509_STRICT


def ask(target):
    """Returns the time of the request, and its error or None."""
    began = time.time()
    if target == "service":
        connection, path = http.client.HTTPConnection(next(TURNS), timeout=2), "/"
    else:
        connection, path = http.client.HTTPSConnection(API, timeout=2, context=TLS), "/api/v1/namespaces/default"
    try:
        connection.request("GET", path)
        status = connection.getresponse().status
        return began, None if status == 200 else f"status {status}"
    except (OSError, http.client.HTTPException) as error:
        return began, type(error).__name__
    finally:
        connection.close()


def summarize(answers):
    """The gap is the longest time between two requests that succeeded, in seconds."""
    times = [answers[0][0], *(began for began, error in answers if not error), answers[-1][0]]
    errors = {}
    for began, error in answers:
        if error:
            errors.setdefault(time.strftime("%T", time.gmtime(began)), []).append(error)
    return {
        "requests": len(answers),
        "failed": sum(map(len, errors.values())),
        "gap": round(max(later - earlier for earlier, later in zip(times, times[1:])), 1),
        "errors": [f"{second} {len(names)} {'/'.join(sorted(set(names)))}" for second, names in errors.items()],
    }


requests = {"service": [], "api": []}
with ThreadPoolExecutor(100) as pool:
    while not select.select([sys.stdin], [], [], 0.1)[0]:
        for target in ["api"] + ["service"] * min(len(SERVICES), 4):
            requests[target].append(pool.submit(ask, target))
print(json.dumps({target: summarize([one.result() for one in begun]) for target, begun in requests.items()}))
