//! What people write in `serve.yml`.

use super::http::users::ConfiguredUser;
use super::schedule::JobSchedule;
use jiff::{SignedDuration, Timestamp};
use kopsrun_language::settings::{self, ContradictionCheck};
use kopsrun_language::source_location::Diagnostic;
use kopsrun_operations::apply;
use schemars::JsonSchema;
use serde::Deserialize;
use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};

/// All settings of `kopsrun serve`.
#[derive(Debug, Clone, PartialEq, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct ServerSettings {
    /// Name of the cluster on the page. The default is `cluster_name` of the inventory, or its file or directory name.
    pub name: Option<String>,
    /// Address and port to listen on. The default is reachable only from the controller.
    pub listen: SocketAddr,
    pub tls: Option<TlsSettings>,
    /// Address of a reverse proxy that terminates TLS. Its `X-Forwarded-For` header is trusted.
    pub proxy: Option<IpAddr>,
    /// Users who can sign in. Without any, one token is written to a file that only the daemon's user can read.
    pub people: Vec<ConfiguredUser>,
    /// Where the state and history of schedules are stored.
    pub state: StateLocation,
    /// How often the cluster status is refreshed.
    #[schemars(with = "String")]
    pub refresh: SignedDuration,
    /// How often the inventory is read again and compared with the cluster. `0s` turns that off.
    #[schemars(with = "String")]
    pub drift: SignedDuration,
    /// Git checkout that contains the inventory. It is pulled before each comparison.
    pub git: Option<PathBuf>,
    /// Settings file of `kopsrun heal`. If set, healing runs inside this daemon.
    pub heal: Option<PathBuf>,
    pub schedules: Vec<JobSchedule>,
    /// Playbooks that operators may start from the page.
    pub playbooks: Vec<PathBuf>,
    /// Audit log file, with one line per user action.
    pub audit: Option<PathBuf>,
}

/// Server certificate and client CA.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct TlsSettings {
    /// PEM file. Without it, a certificate is generated and its fingerprint is printed at startup.
    pub certificate: Option<PathBuf>,
    pub key: Option<PathBuf>,
    /// CA for client certificates. The common name of a certificate is the user name.
    pub client_ca: Option<PathBuf>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum StateLocation {
    /// On the controller.
    #[default]
    Files,
    /// In the cluster's etcd. Several daemons share the state, and the leader runs the schedules.
    Etcd,
}

impl Default for ServerSettings {
    fn default() -> Self {
        Self {
            name: None,
            listen: SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 8620),
            tls: None,
            proxy: None,
            people: Vec::new(),
            state: StateLocation::default(),
            refresh: SignedDuration::from_secs(30),
            drift: SignedDuration::from_mins(5),
            git: None,
            heal: None,
            schedules: Vec::new(),
            playbooks: Vec::new(),
            audit: None,
        }
    }
}

/// The settings in a text: all of it, or what is below `serve:` in it.
pub fn read(text: &str, file: &Path) -> Result<ServerSettings, Vec<Diagnostic>> {
    settings::read(text, file, "serve", ServerSettings::contradictions)
}

impl ServerSettings {
    fn contradictions(&self) -> ContradictionCheck {
        let mut found = Vec::new();
        let mut wrong = |at: &[&str], what: String| {
            found.push((at.iter().map(ToString::to_string).collect(), what));
        };
        if self.refresh < SignedDuration::from_secs(1) {
            wrong(&["refresh"], "must be at least 1s".to_owned());
        }
        if !self.listen.ip().is_loopback() && self.tls.is_none() {
            let what = "tokens would cross the network unencrypted: set `tls: {}` for a self-signed certificate, or \
                listen on 127.0.0.1 behind a TLS proxy";
            wrong(&["listen"], what.to_owned());
        }
        if let Some(tls) = &self.tls
            && tls.certificate.is_some() != tls.key.is_some()
        {
            wrong(
                &["tls"],
                "`certificate` and `key` must be set together".to_owned(),
            );
        }
        let mut names = BTreeSet::new();
        for (index, person) in self.people.iter().enumerate() {
            let index = index.to_string();
            if let Some(why) = person.find_problem() {
                wrong(&["people", &index], why);
            }
            if person.certificate && self.tls.as_ref().is_none_or(|tls| tls.client_ca.is_none()) {
                let what = "client certificates require `tls: {client_ca: FILE}`";
                wrong(&["people", &index], what.to_owned());
            }
            if !names.insert(&person.name) {
                let what = format!("duplicate user name: {}", person.name);
                wrong(&["people", &index, "name"], what);
            }
        }
        let mut names = BTreeSet::new();
        for (index, playbook) in self.playbooks.iter().enumerate() {
            if !names.insert(playbook.file_stem()) {
                let what = "another playbook has the same file name";
                wrong(&["playbooks", &index.to_string()], what.to_owned());
            }
        }
        let mut names = BTreeSet::new();
        for (index, schedule) in self.schedules.iter().enumerate() {
            let index = index.to_string();
            if let Err((key, why)) = schedule.check(Timestamp::UNIX_EPOCH) {
                wrong(&["schedules", &index, key], why);
            }
            if self.git.is_some()
                && schedule
                    .run
                    .first()
                    .is_some_and(|verb| verb == apply::COMMAND)
            {
                let what = "with `git`, a scheduled `apply` would make each merge root on every node: run `kopsrun apply` in a CI job instead";
                wrong(&["schedules", &index, "run"], what.to_owned());
            }
            if !names.insert(&schedule.name) {
                let what = format!("duplicate schedule name: {}", schedule.name);
                wrong(&["schedules", &index, "name"], what);
            }
        }
        found
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn faults(text: &str) -> Vec<String> {
        let describe_fault = |fault: &Diagnostic| {
            let place = fault.place.as_ref().expect("a place");
            format!("{}:{} {}", place.line, place.column, fault.message)
        };
        let faults = read(text, Path::new("serve.yml")).expect_err("a mistake");
        faults.iter().map(describe_fault).collect()
    }

    #[test]
    fn settings_are_read_and_mistakes_shown_at_their_place() {
        let text = "serve:\n  schedules:\n  - {name: nightly, run: backup create, cron: 0 2 * * *, tz: Europe/Berlin}\n";
        let settings = read(text, Path::new("serve.yml")).expect("settings");
        assert_eq!(settings.schedules[0].run, ["backup", "create"]);
        assert!(settings.listen.ip().is_loopback());

        let open = faults("listen: 0.0.0.0:8620\n");
        assert!(
            open[0].starts_with("1:9 tokens would cross the network unencrypted"),
            "{open:?}"
        );
        let wrong = faults(
            "schedules:\n- {name: a, run: backup create, cron: 0 25 * * *}\n- {name: a, run: shutdown now, cron: '@daily'}\n",
        );
        assert_eq!(wrong.len(), 3, "{wrong:?}");
        assert!(wrong[0].starts_with("2:"), "{wrong:?}");
        let merged =
            faults("git: /srv/site\nschedules:\n- {name: a, run: apply --yes, cron: '@daily'}\n");
        assert!(merged[0].contains("root on every node"), "{merged:?}");
        let twice = faults("playbooks: [/srv/site.yml, /opt/site.yml]\n");
        assert!(twice[0].starts_with("1:28 another playbook"), "{twice:?}");
        let nobody = faults("people:\n- {name: alice, role: operator}\n");
        assert!(nobody[0].contains("alice"), "{nobody:?}");
    }
}
