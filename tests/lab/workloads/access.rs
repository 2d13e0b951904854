//! `access dashboard` and `access tunnel` reach pods through their Service.

use super::run;
use crate::machines::kubernetes::KubeCluster;
use crate::machines::{TestLab, finish, signal};
use std::io::{BufRead, BufReader};

/// The pod is a stand-in: no package registry has Headlamp. The Service is that of its manifest, with a second port.
const HEADLAMP: &str = "
apiVersion: v1
kind: Pod
metadata: {name: headlamp, namespace: kube-system, labels: {k8s-app: headlamp}}
spec:
  terminationGracePeriodSeconds: 1
  containers:
  - name: headlamp
    image: lab/idle:1
    command: [sh, -c, 'mkdir /a /b; echo page >/a/index.html; echo figures >/b/index.html; busybox httpd -p 9090 -h /b; exec busybox httpd -f -p 4466 -h /a']
    readinessProbe: {tcpSocket: {port: 4466}, periodSeconds: 1}
---
apiVersion: v1
kind: Service
metadata: {name: headlamp, namespace: kube-system}
spec:
  selector: {k8s-app: headlamp}
  ports: [{name: web, port: 80, targetPort: 4466}, {name: metrics, port: 9090}]
";

/// Starts the command on port 8123. Returns its first line, and the page that it forwards.
fn fetch_through(lab: &TestLab, line: &str) -> (String, String) {
    let words: Vec<&str> = line.split(' ').chain(["--port", "8123"]).collect();
    let mut tunnel = lab.start(&words);
    let mut output = BufReader::new(tunnel.stdout.take().expect("its output"));
    let mut first = String::new();
    output.read_line(&mut first).expect("a line");

    let page = finish(lab.inside("curl").args(["-sS", "http://127.0.0.1:8123/"]));
    // After SIGKILL the dashboard's account would stay for an hour.
    signal(&tunnel, "TERM");
    tunnel.wait().expect("it ends");
    (first, page.text().trim().to_owned())
}

pub fn services_are_reached(cluster: &KubeCluster) {
    let lab = &cluster.0;
    cluster.apply(HEADLAMP);
    cluster.until("the Service has its pod", || {
        let addresses = "jsonpath={.subsets[*].addresses}";
        let read = [
            "-n",
            "kube-system",
            "get",
            "endpoints/headlamp",
            "-o",
            addresses,
        ];
        cluster.kubectl(&read).contains("\"ip\"")
    });

    let (first, page) = fetch_through(lab, "access dashboard");
    assert!(first.starts_with("http://127.0.0.1:8123/"), "{first}");
    assert_eq!(page, "page");
    let (_, page) = fetch_through(lab, "access tunnel service/headlamp:9090 -n kube-system");
    assert_eq!(page, "figures");

    run(lab, "access tunnel service/headlamp")
        .says(5, &["default has no service headlamp", "--namespace"]);
    run(lab, "access tunnel svc/headlamp:443 -n kube-system")
        .says(5, &["has no port 443, only 80, 9090"]);
    cluster.kubectl(&[
        "-n",
        "kube-system",
        "delete",
        "pod/headlamp",
        "service/headlamp",
    ]);
}
