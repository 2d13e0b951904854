//! A cluster with the quirks of a row, and what is known of it without asking kopsrun.

use super::table::QuirkRow;
use crate::machines::{FinishedCommand, TestLab, finish, wait_for};
use serde_json::Value;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

const HOSTS: [&str; 5] = ["node1", "node2", "node3", "node4", "node5"];
pub const EVENTS: &str = "--endpoints=https://127.0.0.1:2383";
/// Seconds. Far more than any operation needs here, and less than kopsrun's own waits.
const LIMIT: &str = "150";

pub struct QuirkyCluster<'a> {
    pub lab: TestLab,
    pub row: &'a QuirkRow,
    pub hosts: &'static [&'static str],
    /// Of etcd, as the lab calls it.
    pub version: &'static str,
    /// What every member must have under `/k`.
    pub value: &'static str,
    pub has_backup: bool,
    pub drilled_set: Option<String>,
    /// Names and URLs of the members at the beginning. No operation may change them.
    members: BTreeSet<String>,
}

impl<'a> QuirkyCluster<'a> {
    pub fn start(name: &str, row: &'a QuirkRow, version: &'static str) -> Self {
        let hosts = &HOSTS[..row.members];
        let name = format!("q-{}", name.replace('_', "-"));
        let mut lab = TestLab::with(&name, &format!("etcd-{version}"), hosts);
        if row.has("own-hosts") {
            lab.more(&["node6"]);
        }
        let chosen = &hosts[..if row.on_first_only { 1 } else { hosts.len() }];
        for &quirk in row.quirks {
            lab.run(&[&["quirk", quirk], chosen].concat());
        }
        lab.write_inventory();
        let mut cluster = Self {
            lab,
            row,
            hosts,
            version,
            value: "",
            has_backup: false,
            drilled_set: None,
            members: BTreeSet::new(),
        };
        // After the quirks: stale data that they leave behind lack it.
        cluster.put("old");
        // A kubelet restarts etcd when it finds a copy of the manifest.
        wait_for("etcd lists its members", Duration::from_secs(120), || {
            cluster.members = cluster.list_members(&["name", "peerURLs", "clientURLs"]);
            !cluster.members.is_empty()
        });
        let faults = cluster.await_health();
        assert!(faults.is_empty(), "the lab's own cluster: {faults:?}");
        cluster
    }

    pub fn put(&mut self, value: &'static str) {
        self.lab.etcdctl("node1", &["put", "/k", value]);
        self.value = value;
    }

    /// What the inventory calls a host.
    pub fn inventory_name(&self, host: &str) -> String {
        if self.row.has("capitals") {
            format!("N{}.Corp.example.test", &host[1..])
        } else {
            host.to_owned()
        }
    }

    /// The exit code is 124 where the time has run out.
    pub fn kopsrun(&self, words: &[&str]) -> FinishedCommand {
        let mut command = self.lab.inside("timeout");
        command.args(["--kill-after=10", LIMIT, env!("CARGO_BIN_EXE_kopsrun")]);
        finish(command.args(words).arg("-i").arg(self.lab.inventory()))
    }

    /// Asked once; None if it fails.
    fn ask(&self, host: &str, words: &[&str]) -> Option<String> {
        let ran = self
            .lab
            .attempt(&[&["etcdctl", host, "--command-timeout=3s"], words].concat());
        (ran.code == 0).then(|| ran.stdout.trim_end().to_owned())
    }

    /// These fields of each member, as the first host has them.
    pub fn list_members(&self, fields: &[&str]) -> BTreeSet<String> {
        let list = self.ask("node1", &["member", "list", "-w", "json"]);
        let list: Value = serde_json::from_str(&list.unwrap_or_default()).unwrap_or_default();
        let describe = |member: &Value| {
            let values = fields.iter().map(|field| member[field].to_string());
            let learner = (member["isLearner"] == true).then(|| "learner".to_owned());
            Vec::from_iter(values.chain(learner)).join(" ")
        };
        let members = list["members"].as_array().into_iter().flatten();
        members.map(describe).collect()
    }

    /// What the members say that they run.
    pub fn list_versions(&self) -> Vec<String> {
        let version = |(host, endpoint): (&str, &[&str])| {
            let status = self.ask(
                host,
                &[endpoint, &["endpoint", "status", "-w", "json"]].concat(),
            );
            let status: Value = serde_json::from_str(&status?).ok()?;
            Some(status[0]["Status"]["version"].as_str()?.to_owned())
        };
        let main = self.hosts.iter().map(|host| (*host, &[][..]));
        let events = self.hosts.iter().filter(|_| self.row.has("events-etcd"));
        let versions = main
            .chain(events.map(|host| (*host, &[EVENTS][..])))
            .map(version);
        versions.map(Option::unwrap_or_default).collect()
    }

    /// The certificate that each member shows at each of its URLs with TLS.
    pub fn list_served_certificates(&self) -> Vec<(String, String)> {
        let urls = self.members.iter().flat_map(|member| member.split('"'));
        let served = |at: &str| {
            let script = format!(
                "timeout 5 openssl s_client -connect {at} </dev/null 2>/dev/null | sed -n '/BEGIN CERT/,/END CERT/p'"
            );
            (at.to_owned(), self.lab.sh("node1", &script))
        };
        let addresses = urls.filter_map(|url| url.strip_prefix("https://"));
        addresses.map(served).collect()
    }

    /// The member ends, and keeps its data. A second etcd on the host goes on.
    pub fn stop_member(&self, host: &str) {
        let script = if self.row.has("static-pod") {
            "systemctl stop kubelet; pkill -KILL -x etcd"
        } else if self.row.has("docker") {
            // The container would outlive a client that is killed.
            "systemctl stop etcd"
        } else if self.row.has("unit-name") {
            "systemctl kill -s KILL etcd-member; systemctl stop etcd-member"
        } else {
            "systemctl kill -s KILL etcd; systemctl stop etcd"
        };
        self.lab.sh(host, script);
    }

    /// An empty machine at the same address. For a static pod it has a kubelet and the image.
    pub fn replace_machine(&self, host: &str) {
        self.lab.run(&["replace", host]);
        if self.row.has("static-pod") {
            self.lab.run(&["kubelet", host]);
            self.lab.run(&["etcd-image", self.version, host]);
        }
    }

    /// All that a refusal must leave as it is: settings, programs, directories of data, processes, members.
    pub fn take_fingerprint(&self) -> BTreeSet<String> {
        let script = "find /etc /usr/local /opt /usr/lib/systemd/system ! -type d -printf '%p %s %T@ %m %U\\n'; \
            find /var/lib/etcd* /data /disk /fast /srv/volumes -maxdepth 3 -type d -printf '%p %i\\n' 2>/dev/null; \
            pgrep -lx etcd; true";
        let mut lines = self.list_members(&["ID", "name", "peerURLs"]);
        for host in self.hosts {
            let found = self.lab.sh(host, script);
            lines.extend(found.lines().map(|line| format!("{host}: {line}")));
        }
        lines
    }

    /// As [`Self::find_faults`], with time for an election.
    pub fn await_health(&self) -> Vec<String> {
        // With two manifests for one pod, members are away for longer at times, also without any operation.
        let seconds = if self.row.has("manifest-copy") {
            60
        } else {
            15
        };
        let began = Instant::now();
        loop {
            let faults = self.find_faults();
            if faults.is_empty() || began.elapsed() > Duration::from_secs(seconds) {
                return faults;
            }
            std::thread::sleep(Duration::from_millis(500));
        }
    }

    /// The same members as ever must serve the right data from the right places.
    pub fn find_faults(&self) -> Vec<String> {
        let mut faults = Vec::new();
        let members = self.list_members(&["name", "peerURLs", "clientURLs"]);
        if members != self.members {
            faults.push(format!("members are {members:?}, not {:?}", self.members));
        }
        for (host, number) in self.hosts.iter().zip(1..) {
            let value = self.ask(host, &["get", "/k", "--print-value-only"]);
            if value.as_deref() != Some(self.value) {
                faults.push(format!("{host}: /k is {value:?}, not {}", self.value));
            }
            let said = self.lab.sh(host, &self.member_script(number));
            faults.extend(said.lines().map(|line| format!("{host}: {line}")));
        }
        if self.row.has("events-etcd") {
            let words = [EVENTS, "endpoint", "health"];
            let list = self.ask("node1", &[words[0], "member", "list"]);
            if list.as_ref().map(|list| list.lines().count()) != Some(self.hosts.len()) {
                faults.push(format!("the members for events are {list:?}"));
            }
            for host in self.hosts {
                if self.ask(host, &words).is_none() {
                    faults.push(format!("{host}: the member for events isn't healthy"));
                }
            }
        }
        let users = || self.ask("node1", &["user", "list"]).unwrap_or_default();
        if self.row.has("auth") && !users().contains("etcd-admin-node1") {
            faults.push("the users are gone".to_owned());
        }
        faults
    }

    fn member_script(&self, number: usize) -> String {
        let QuirkRow { data, holds, .. } = self.row;
        let wal = self.row.wal;
        let wal = wal.map_or_else(|| format!("{data}/member/wal"), str::to_owned);
        let others = (1..=self.hosts.len()).filter(|other| *other != number);
        let others: String = others.map(|other| other.to_string()).collect();
        format!(
            "data={data} wal={wal} number={number} address=10.99.0.1{number} others='(etcd|[nN]ode|10.99.0.1)[{others}]'\n\
             holds() {{ {holds}; }}\n{}",
            include_str!("member.sh")
        )
    }
}
