- name: a server that tells what it was asked
  files:
    server.py: |
      import base64, http.server, io, json, re, tarfile
      class Answer(http.server.BaseHTTPRequestHandler):
          def date_time_string(self, timestamp=None):
              return "Tue, 01 Dec 2026 00:00:00 GMT"
          def send(self, status, body, **headers):
              self.send_response(status)
              for name, value in headers.items():
                  self.send_header(name.replace("_", "-"), value)
              self.send_header("Content-Length", str(len(body)))
              self.end_headers()
              if self.command != "HEAD":
                  self.wfile.write(body)
          def do_GET(self):
              body = self.rfile.read(int(self.headers.get("Content-Length") or 0)).decode("latin-1")
              kind = self.headers.get("Content-Type")
              boundary = re.search('boundary="(.*)"', kind or "")
              if boundary:
                  body, kind = body.replace(boundary[1], "BOUNDARY"), kind.replace(boundary[1], "BOUNDARY")
              what = self.path.split("/")[1]
              if what == "status":
                  return self.send(int(self.path.split("/")[2]), b"so it is", Content_Type="text/plain")
              if what == "moved":
                  return self.send(302, b"", Location="/echo")
              if what == "cookies":
                  return self.send(200, b"", Set_Cookie="one=1; Path=/")
              if what == "private" and self.headers.get("Authorization") != "Basic " + base64.b64encode(b"me:secret").decode():
                  return self.send(401, b"who?", WWW_Authenticate='Basic realm="x"')
              if what == "file.tar.gz":
                  return self.send(200, archive.getvalue(), Content_Type="application/gzip")
              if kind == "application/json":
                  body = json.loads(body.encode("latin-1"))
              told = {"method": self.command, "path": self.path, "kind": kind, "mine": self.headers.get("X-Mine"), "body": body}
              self.send(200, json.dumps(told).encode(), Content_Type="application/json")
          do_POST = do_PUT = do_DELETE = do_PATCH = do_HEAD = do_GET
          def log_message(self, *args):
              pass
      archive = io.BytesIO()
      with tarfile.open(fileobj=archive, mode="w:gz") as tar:
          info = tarfile.TarInfo("a/b"); info.size = 2; info.mode = 0o640; info.mtime = 1600000000
          tar.addfile(info, io.BytesIO(b"b\n"))
      http.server.ThreadingHTTPServer(("127.0.0.1", 8080), Answer).serve_forever()
  task: {shell: "timeout 900 python3 DIR/server.py >/dev/null 2>&1 </dev/null & sleep 1", args: {creates: DIR/never}}
  check: false
  ignore: [cmd, delta]
- name: it listens
  task: {wait_for: {port: 8080, timeout: 20}}
- name: JSON comes and goes
  task: {uri: {url: "http://127.0.0.1:8080/echo?a=b", method: POST, body: {a: [1, true, null], b: "é"}, body_format: json, headers: {X-Mine: "it's \"so\""}, return_content: true}}
  check: false
- name: a form
  task: {uri: {url: "http://127.0.0.1:8080/echo", method: PUT, body: {a b: [x, 1], c: "&é"}, body_format: form-urlencoded}}
  check: false
- name: a form as pairs
  task: {uri: {url: "http://127.0.0.1:8080/echo", method: POST, body: [[a, b], [a, c]], body_format: form-urlencoded}}
  check: false
- name: a text
  task: {uri: {url: "http://127.0.0.1:8080/echo", method: PATCH, body: "two\nlines"}}
  check: false
- name: a file of the controller
  files: {a.txt: "some\ntext\n"}
  task: {uri: {url: "http://127.0.0.1:8080/echo", method: PUT, src: DIR/a.txt, headers: {Content-Type: text/plain}}}
  check: false
- name: a file of the host
  files: {a.txt: "some\ntext\n"}
  task: {uri: {url: "http://127.0.0.1:8080/echo", method: PUT, src: DIR/a.txt, remote_src: true}}
  check: false
- name: a file that isn't there
  task: {uri: {url: "http://127.0.0.1:8080/echo", method: PUT, src: DIR/a.txt, remote_src: true}}
  check: false
- name: fields and files
  files: {a.txt: "some\ntext\n", b.json: "{\"long\": \"0123456789012345678901234567890123456789012345678901234567890123456789\"}", c: {latin1: "\xff\0"}}
  task:
    uri:
      url: "http://127.0.0.1:8080/echo"
      method: POST
      body_format: form-multipart
      body:
        text: "two\nlines"
        file: {filename: DIR/a.txt}
        json: {filename: DIR/b.json}
        plain: {filename: DIR/c, mime_type: application/x-own}
        made: {filename: made.txt, content: "of\nno file"}
        bare: {content: x}
  check: false
- name: fields and files of the host
  files: {a.tar.gz: "none"}
  task: {uri: {url: "http://127.0.0.1:8080/echo", method: POST, body_format: form-multipart, remote_src: true, body: {a: {filename: DIR/a.tar.gz}}}}
  check: false
- name: a field without anything
  task: {uri: {url: "http://127.0.0.1:8080/echo", method: POST, body_format: form-multipart, body: {a: {mime_type: x/y}}}}
  check: false
- name: fields that are none
  task: {uri: {url: "http://127.0.0.1:8080/echo", method: POST, body_format: form-multipart, body: text}}
  check: false
  ignore: [msg]
- name: another answer than it should be
  task: {uri: {url: "http://127.0.0.1:8080/status/503", return_content: true}}
  check: false
- name: another answer that is right
  task: {uri: {url: "http://127.0.0.1:8080/status/404", status_code: [200, 404]}}
  check: false
- name: nothing but the head
  task: {uri: {url: "http://127.0.0.1:8080/echo", method: HEAD}}
  check: false
- name: somewhere else
  task: {uri: {url: "http://127.0.0.1:8080/moved"}}
  check: false
- name: not somewhere else
  task: {uri: {url: "http://127.0.0.1:8080/moved", follow_redirects: none, status_code: 302}}
  check: false
- name: a POST doesn't go somewhere else
  task: {uri: {url: "http://127.0.0.1:8080/moved", method: POST, body: x}}
  check: false
- name: a POST that goes
  task: {uri: {url: "http://127.0.0.1:8080/moved", method: POST, body: x, follow_redirects: all}}
  check: false
- name: cookies
  task: {uri: {url: "http://127.0.0.1:8080/cookies"}}
  check: false
- name: nobody without a password
  task: {uri: {url: "http://127.0.0.1:8080/private"}}
  check: false
- name: a password
  task: {uri: {url: "http://127.0.0.1:8080/private", url_username: me, url_password: secret, force_basic_auth: true}}
  check: false
- name: a password when it is asked for
  task: {uri: {url: "http://127.0.0.1:8080/private", url_username: me, url_password: secret}}
  check: false
- name: kept in a file
  task: {uri: {url: "http://127.0.0.1:8080/echo", dest: DIR/a, mode: "0600"}}
  check: false
  differs: Ansible says each time that the file changes
- name: a file from a server
  task: {get_url: {url: "http://127.0.0.1:8080/file.tar.gz", dest: DIR/a.tgz, mode: "0600"}}
  ignore: [checksum_dest, checksum_src, md5sum, size, src]
- name: a file from a server into a directory
  files: {d: {dir: true}}
  task: {get_url: {url: "http://127.0.0.1:8080/echo", dest: DIR/d, headers: {X-Mine: a}}}
  ignore: [checksum_dest, checksum_src, src]
- name: a file that a server doesn't have
  task: {get_url: {url: "http://127.0.0.1:8080/status/404", dest: DIR/a}}
- name: an archive from a server
  files: {d: {dir: true}}
  task: {unarchive: {src: "http://127.0.0.1:8080/file.tar.gz", dest: DIR/d, remote_src: true, owner: "12"}}
  check: false
  ignore: [src, extract_results]
- name: an archive that a server doesn't have
  files: {d: {dir: true}}
  task: {unarchive: {src: "http://127.0.0.1:8080/status/404", dest: DIR/d, remote_src: true}}
