"""For each line "ADDRESS NAME" that it reads, creates a ConfigMap by that API server and prints the HTTP status, or 0 without an answer."""
import http.client
import json
import ssl
import sys

tls = ssl.create_default_context(cafile="ca.crt")
tls.verify_flags &= ~ssl.VERIFY_X509_STRICT
tls.load_cert_chain("crt", "key")
for line in sys.stdin:
    address, name = line.split()
    # A new connection each time, as most clients have it.
    server = http.client.HTTPSConnection(address, 6443, timeout=5, context=tls)
    try:
        body = json.dumps({"metadata": {"name": name}})
        server.request("POST", "/api/v1/namespaces/default/configmaps", body, {"Content-Type": "application/json"})
        status = server.getresponse().status
    except (OSError, http.client.HTTPException):
        status = 0
    server.close()
    print(status, flush=True)
