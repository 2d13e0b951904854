"""SeaweedFS with buckets and users, behind a front that has TLS and enforces the rules of AWS that SeaweedFS lacks.

The front is also a proxy that plays AWS's STS, its SSO portal and the metadata service, so no request leaves the machine.
It runs in its directory, prints its two ports when all is ready, and ends with its input."""

import http.client
import http.server
import json
import pathlib
import re
import socket
import ssl
import subprocess
import sys
import threading
import time
import urllib.parse

import boto3
import botocore.auth
import botocore.awsrequest
import botocore.config
import botocore.credentials
import botocore.exceptions

# The access key of a user is its name. `writer` may remove nothing.
USERS = {name: f"secret-of-{name}" for name in ("owner", "writer")}
TLS = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
TLS.load_cert_chain("server.pem", "server.key")


def start_seaweedfs():
    identities = [{"name": name, "credentials": [{"accessKey": name, "secretKey": secret}], "actions": ["Admin"]} for name, secret in USERS.items()]
    with open("users.json", "w") as file:
        json.dump({"identities": identities}, file)

    names = [f"{part}.port{kind}" for part in ("s3", "master", "volume", "filer") for kind in ("", ".grpc")]
    sockets = [socket.create_server(("127.0.0.1", 0)) for _ in names]
    ports = [held.getsockname()[1] for held in sockets]
    for held in sockets:
        held.close()
    options = """-dir=. -ip=127.0.0.1 -ip.bind=127.0.0.1 -master.telemetry=false -master.peers=none -master.volumeSizeLimitMB=64 -volume.max=100
        -volume.minFreeSpace=0 -filer.localSocket=filer.sock -s3 -s3.config=users.json -s3.port.iceberg=0 -s3.localSocket=s3.sock"""
    command = ["weed", "-logdir=.", "server", *options.split(), *(f"-{name}={port}" for name, port in zip(names, ports))]
    return subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=sys.stderr), ports


def create_buckets(weed):
    config = botocore.config.Config(retries={"total_max_attempts": 1}, proxies={})
    keys = {"aws_access_key_id": "owner", "aws_secret_access_key": USERS["owner"]}
    s3 = boto3.client("s3", endpoint_url=f"http://127.0.0.1:{S3_PORT}", region_name="eu-1", config=config, **keys)
    end = time.monotonic() + 120
    while True:
        try:
            s3.create_bucket(Bucket="sets")
            break
        except (botocore.exceptions.BotoCoreError, botocore.exceptions.ClientError):
            if weed.poll() is not None or time.monotonic() > end:
                raise
            time.sleep(0.1)
    deny = {"Effect": "Deny", "Principal": "*", "Action": "s3:DeleteObject", "Resource": "arn:aws:s3:::sets/*"}
    deny["Condition"] = {"StringEquals": {"aws:username": "writer"}}
    s3.put_bucket_policy(Bucket="sets", Policy=json.dumps({"Version": "2012-10-17", "Statement": [deny]}))
    s3.create_bucket(Bucket="locked", ObjectLockEnabledForBucket=True)
    rule = {"ObjectLockEnabled": "Enabled", "Rule": {"DefaultRetention": {"Mode": "COMPLIANCE", "Days": 1}}}
    s3.put_object_lock_configuration(Bucket="locked", ObjectLockConfiguration=rule)


class Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def answer(self, status, body, headers=()):
        self.send_response_only(status)
        for name, value in headers:
            if name.lower() not in ("content-length", "transfer-encoding", "connection"):
                self.send_header(name, value)
        self.send_header("Content-Length", len(body))
        self.end_headers()
        self.wfile.write(body)

    def refuse(self, status, code, message):
        self.answer(status, f"<Error><Code>{code}</Code><Message>{message}</Message></Error>".encode())

    def read_body(self):
        return self.rfile.read(int(self.headers.get("Content-Length", 0)))


class Front(Handler):
    def forward(self):
        body = self.read_body()
        if len(body) < int(self.headers.get("Content-Length", 0)):
            self.close_connection = True
            return
        names = {name.lower() for name in self.headers}
        signed = re.search("SignedHeaders=([^,]*)", self.headers.get("Authorization", ""))
        if {name for name in names if name.startswith("x-amz-")} - set(signed[1].split(";") if signed else ()):
            return self.refuse(403, "AccessDenied", "There were headers present in the request which were not signed")
        has_checksum = any(name == "content-md5" or name.startswith("x-amz-checksum-") for name in names)
        if self.command == "PUT" and self.path.startswith("/locked/") and not has_checksum:
            return self.refuse(400, "InvalidRequest", "Content-MD5 or x-amz-checksum- is required with Object Lock")
        if not re.match("/(sets|locked)\\b", self.path):
            return self.refuse(404, "NoSuchBucket", "The specified bucket does not exist")

        headers = {name.lower(): value for name, value in self.headers.items()}
        # SeaweedFS knows only the sessions of its own STS.
        if headers.pop("x-amz-security-token", None) == "token":
            request = botocore.awsrequest.AWSRequest(self.command, f"https://{headers['host']}{self.path}", headers, body)
            botocore.auth.S3SigV4Auth(botocore.credentials.Credentials("owner", USERS["owner"]), "s3", "eu-1").add_auth(request)
            headers = dict(request.headers)
        server = http.client.HTTPConnection("127.0.0.1", S3_PORT)
        server.request(self.command, self.path, body, headers)
        response = server.getresponse()
        self.answer(response.status, response.read(), response.getheaders())
        server.close()

    do_GET = do_PUT = do_POST = do_DELETE = forward


class Logins(Handler):
    """Gives the keys of `owner` to `writer` for the role `admin`, and to the SSO token `valid`."""

    def do_CONNECT(self):
        self.answer(200, b"")
        with TLS.wrap_socket(self.connection, server_side=True) as tunnel:
            Logins(tunnel, self.client_address, self.server)
        self.close_connection = True

    def log_in(self):
        request = urllib.parse.unquote(self.path + self.read_body().decode())
        if "role/admin" in request and "Credential=writer/" in self.headers.get("Authorization", ""):
            keys = f"<AccessKeyId>ASIAOWNEROWNEROWNER</AccessKeyId><SecretAccessKey>{USERS['owner']}</SecretAccessKey><SessionToken>token</SessionToken>"
            result = f"<Credentials>{keys}<Expiration>2099-01-01T00:00:00Z</Expiration></Credentials>"
            self.answer(200, f"<AssumeRoleResponse><AssumeRoleResult>{result}</AssumeRoleResult></AssumeRoleResponse>".encode())
        elif self.headers.get("x-amz-sso_bearer_token") == "valid":
            keys = {"accessKeyId": "owner", "secretAccessKey": USERS["owner"], "sessionToken": "token", "expiration": 4 * 10**12}
            self.answer(200, json.dumps({"roleCredentials": keys}).encode())
        elif "/latest/" in request:
            # The machine's own role works, so a profile that falls through to it would be noticed.
            keys = {"Code": "Success", "AccessKeyId": "owner", "SecretAccessKey": USERS["owner"], "Token": "token", "Expiration": "2099-01-01T00:00:00Z"}
            self.answer(200, json.dumps(keys).encode() if request.endswith("/machine") else b"machine")
        else:
            self.refuse(403, "AccessDenied", "not authorized")

    do_GET = do_PUT = do_POST = log_in


weed, PORTS = start_seaweedfs()
S3_PORT = PORTS[0]
try:
    create_buckets(weed)
    with open("credentials", "w") as file:
        file.writelines(f"[{name}]\naws_access_key_id = {name}\naws_secret_access_key = {secret}\n" for name, secret in USERS.items())
    front, logins = (http.server.ThreadingHTTPServer(("127.0.0.1", 0), handler) for handler in (Front, Logins))
    front.socket = TLS.wrap_socket(front.socket, server_side=True, do_handshake_on_connect=False)
    for server in (front, logins):
        threading.Thread(target=server.serve_forever, daemon=True).start()
    print(front.server_port, logins.server_port, flush=True)
    sys.stdin.read()
finally:
    weed.kill()
    weed.wait()
    for port in PORTS:
        for left in pathlib.Path("/tmp").glob(f"seaweedfs-*-grpc-{port}.sock"):
            left.unlink()
