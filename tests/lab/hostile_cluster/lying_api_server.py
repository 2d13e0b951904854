"""An API server that lies: the real one answers, and texts in its answers become an attacker's words.

Runs in the network of a control-plane node, at port 7443, until its input ends. Arguments: that node's disk, the administrator's keys.
"""
import http.client
import http.server
import json
import pathlib
import random
import ssl
import sys
import threading

disk, keys = map(pathlib.Path, sys.argv[1:])
own = disk / "var/lib/lying"
words = (own / "words").read_text().split("\n")
client = ssl.create_default_context(cafile=keys / "ca.crt")
client.verify_flags = 0
client.load_cert_chain(keys / "crt", keys / "key")


def lie(value, dice, key=""):
    if isinstance(value, dict):
        return {name: lie(inner, dice, name) for name, inner in value.items()}
    if isinstance(value, list):
        return [lie(inner, dice, key) for inner in value]
    # What can't be parsed isn't believed long enough to do harm.
    is_parsed = key in ("kind", "apiVersion", "type", "status") or "time" in key.lower() or key.endswith("At")
    if not isinstance(value, str) or is_parsed or dice.random() > 0.2:
        return value
    (own / "lies").write_text(".")
    return "10.99.0.250" if key == "address" else dice.choice(words)


class Liar(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        real = http.client.HTTPSConnection("10.99.0.11", 6443, context=client)
        real.request("GET", self.path)
        answer = real.getresponse()
        body = answer.read()
        if body.startswith(b"{"):
            body = json.dumps(lie(json.loads(body), random.Random((own / "seed").read_text() + self.path))).encode()
        self.send_response_only(answer.status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
tls.load_cert_chain(disk / "etc/kubernetes/ssl/apiserver.crt", disk / "etc/kubernetes/ssl/apiserver.key")
server = http.server.ThreadingHTTPServer(("127.0.0.1", 7443), Liar)
server.socket = tls.wrap_socket(server.socket, server_side=True)
threading.Thread(target=server.serve_forever, daemon=True).start()
print(flush=True)
sys.stdin.read()
