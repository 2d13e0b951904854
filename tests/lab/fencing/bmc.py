"""Management controllers for the lab's hosts: sushy-tools (Redfish) and OpenIPMI's ipmi_sim, both wired to the lab's power.

bmc.py LAB_PROGRAM PASSWORD HOST=UUID...

It works in the current directory, with LAB in its environment, and ends with its standard input. Redfish is at https://127.0.0.1:8443,
with the CA in bmc.pem. IPMI for nodeN is at the UDP port 9000 + N. The user is ops.
While the file HOST.stuck exists, Redfish accepts a request and changes nothing. Like iLO 4, it redirects a path without a slash at its end.
"""

import json
import os
import subprocess
import sys
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

import bcrypt
import flask
from sushy_tools.emulator.main import app
from werkzeug.serving import make_server

LAB, PASSWORD = sys.argv[1:3]
HOSTS = dict(word.split("=") for word in sys.argv[3:])
HERE = Path.cwd()

# ipmi_sim's protocol: HOST get power, or HOST set power 0. The lab is run from outside of its own network.
CHASSIS = f"""#!/bin/sh
cd {HERE}
lab="nsenter --net=/proc/{os.getppid()}/ns/net {LAB}"
case "$2 $3 $4" in
  "get power ") [ -e $1.off ] && echo power:0 || echo power:1 ;;
  "set power 0") [ -e $1.off ] || {{ $lab kill $1 && touch $1.off; }} >>bmc.log 2>&1 ;;
  "set power 1") [ ! -e $1.off ] || {{ rm $1.off; $lab on $1 & }} >>bmc.log 2>&1 ;;
esac
"""
LAN = """name "{host}"
set_working_mc 0x20
  startlan 1
    addr 127.0.0.1 {port}
    priv_limit admin
    allowed_auths_admin md5
    guid {guid}
  endlan
  chassis_control "{here}/chassis {host}"
  user 2 true "ops" "{password}" admin 10 md5
"""
CERTIFICATES = """new='openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes'
$new -subj /CN=bmc-ca -keyout bmc-ca.key -out bmc.pem
$new -subj /CN=bmc -CA bmc.pem -CAkey bmc-ca.key -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE -keyout bmc.key -out bmc.crt"""


class PowerSwitch(BaseHTTPRequestHandler):
    def do_PUT(self):
        system = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        subprocess.run(["./chassis", system["name"], "set", "power", str(int(system["power_state"] == "On"))], check=True)
        self.send_response(204)
        self.end_headers()


@app.before_request
def redirect_like_ilo():
    path = flask.request.path
    return None if path.endswith("/") else flask.redirect(f"{path}/", 308)


@app.before_request
def ignore_while_stuck():
    is_stuck = any(uuid in flask.request.path and Path(f"{host}.stuck").exists() for host, uuid in HOSTS.items())
    return ("", 204) if is_stuck and flask.request.method == "POST" else None


def start_ipmi(host, uuid):
    Path(f"{host}.lan").write_text(LAN.format(host=host, port=9000 + int(host[4:]), guid=uuid.replace("-", ""), here=HERE, password=PASSWORD))
    return subprocess.Popen(["ipmi_sim", "-n", "-c", f"{host}.lan", "-f", "bmc.emu", "-s", "."], stdin=subprocess.DEVNULL, stdout=sys.stderr)


Path("chassis").write_text(CHASSIS)
Path("chassis").chmod(0o700)
Path("bmc.emu").write_text("mc_setbmc 0x20\nmc_add 0x20 0 no-device-sdrs 0x23 9 8 0x9f 0x1291 0xf02 persist_sdr\nmc_enable 0x20\n")
Path("bmc.users").write_bytes(b"ops:" + bcrypt.hashpw(PASSWORD.encode(), bcrypt.gensalt(4)))
subprocess.run(["sh", "-ec", CERTIFICATES], check=True)
systems = [{"uuid": uuid, "name": host, "power_state": "On", "external_notifier": True, "nics": []} for host, uuid in HOSTS.items()]
app.configure(extra_config={
    "SUSHY_EMULATOR_FAKE_DRIVER": True,
    "SUSHY_EMULATOR_FAKE_SYSTEMS": systems,
    "SUSHY_EMULATOR_STATE_DIR": str(HERE),
    "SUSHY_EMULATOR_AUTH_FILE": "bmc.users",
    "EXTERNAL_NOTIFICATION_URL": "http://127.0.0.1:9999",
})
for server in HTTPServer(("127.0.0.1", 9999), PowerSwitch), make_server("127.0.0.1", 8443, app, ssl_context=("bmc.crt", "bmc.key")):
    threading.Thread(target=server.serve_forever, daemon=True).start()
simulators = [start_ipmi(*pair) for pair in HOSTS.items()]
print("ready", flush=True)
sys.stdin.read()
for simulator in simulators:
    simulator.kill()
