//! A rule, as words for iptables. A value that begins with `!` is negated.

use crate::{ArgKind, ArgSpec, ModuleFailure};
use serde::Deserialize;

#[derive(Deserialize)]
pub(super) struct IptablesRule {
    wait: Option<String>,
    protocol: Option<String>,
    source: Option<String>,
    destination: Option<String>,
    #[serde(rename = "match")]
    matches: Vec<String>,
    tcp_flags: Option<TcpFlags>,
    jump: Option<String>,
    gateway: Option<String>,
    log_prefix: Option<String>,
    log_level: Option<String>,
    to_destination: Option<String>,
    to_source: Option<String>,
    goto: Option<String>,
    in_interface: Option<String>,
    out_interface: Option<String>,
    fragment: Option<String>,
    set_counters: Option<String>,
    source_port: Option<String>,
    destination_port: Option<String>,
    destination_ports: Vec<String>,
    to_ports: Option<String>,
    set_dscp_mark: Option<String>,
    set_dscp_mark_class: Option<String>,
    syn: String,
    ctstate: Vec<String>,
    src_range: Option<String>,
    dst_range: Option<String>,
    match_set: Option<String>,
    match_set_flags: Option<String>,
    limit: Option<String>,
    limit_burst: Option<String>,
    uid_owner: Option<String>,
    gid_owner: Option<String>,
    reject_with: Option<String>,
    icmp_type: Option<String>,
    comment: Option<String>,
    #[serde(skip)]
    v6: bool,
}

#[derive(Deserialize)]
struct TcpFlags {
    #[serde(default)]
    flags: Vec<String>,
    #[serde(default)]
    flags_set: Vec<String>,
}

/// The arguments, for the specification.
pub(super) const ARGS: [ArgSpec; 36] = [
    ArgSpec::new(
        "wait",
        ArgKind::Str,
        "Seconds to wait for the xtables lock.",
    ),
    ArgSpec::new("protocol", ArgKind::Str, "tcp, udp, icmp, a number…"),
    ArgSpec::new("source", ArgKind::Str, "Source address or network."),
    ArgSpec::new(
        "destination",
        ArgKind::Str,
        "Destination address or network.",
    ),
    ArgSpec::new("match", ArgKind::List, "Extensions to load (-m).").default(""),
    ArgSpec::new(
        "tcp_flags",
        ArgKind::Dict,
        "flags: the TCP flags to examine. flags_set: those that must be set.",
    ),
    ArgSpec::new(
        "jump",
        ArgKind::Str,
        "Target of the rule: ACCEPT, DROP, a chain…",
    ),
    ArgSpec::new(
        "gateway",
        ArgKind::Str,
        "With jump TEE: the address that receives the copy.",
    ),
    ArgSpec::new(
        "log_prefix",
        ArgKind::Str,
        "Prefix of the log lines. Implies jump LOG.",
    ),
    ArgSpec::new("log_level", ArgKind::Str, "Log level. Implies jump LOG.").choices(&[
        "0", "1", "2", "3", "4", "5", "6", "7", "emerg", "alert", "crit", "error", "warning",
        "notice", "info", "debug",
    ]),
    ArgSpec::new(
        "to_destination",
        ArgKind::Str,
        "With jump DNAT: the new destination.",
    ),
    ArgSpec::new("to_source", ArgKind::Str, "With jump SNAT: the new source."),
    ArgSpec::new(
        "goto",
        ArgKind::Str,
        "Continue in this chain without returning.",
    ),
    ArgSpec::new("in_interface", ArgKind::Str, "Incoming interface."),
    ArgSpec::new("out_interface", ArgKind::Str, "Outgoing interface."),
    ArgSpec::new(
        "fragment",
        ArgKind::Str,
        "Match only the second and later fragments.",
    ),
    ArgSpec::new(
        "set_counters",
        ArgKind::Str,
        "Initial values of the packet and byte counters.",
    ),
    ArgSpec::new("source_port", ArgKind::Str, "Source port or port range."),
    ArgSpec::new(
        "destination_port",
        ArgKind::Str,
        "Destination port or port range.",
    ),
    ArgSpec::new(
        "destination_ports",
        ArgKind::List,
        "List of destination ports.",
    )
    .default(""),
    ArgSpec::new(
        "to_ports",
        ArgKind::Str,
        "With jump REDIRECT: the new ports.",
    ),
    ArgSpec::new("set_dscp_mark", ArgKind::Str, "With jump DSCP: the mark."),
    ArgSpec::new(
        "set_dscp_mark_class",
        ArgKind::Str,
        "With jump DSCP: the class.",
    ),
    ArgSpec::new(
        "syn",
        ArgKind::Str,
        "Match only SYN packets, or only other packets.",
    )
    .choices(&["ignore", "match", "negate"])
    .default("ignore"),
    ArgSpec::new(
        "ctstate",
        ArgKind::List,
        "Connection states: NEW, ESTABLISHED…",
    )
    .default(""),
    ArgSpec::new("src_range", ArgKind::Str, "Source address range."),
    ArgSpec::new("dst_range", ArgKind::Str, "Destination address range."),
    ArgSpec::new("match_set", ArgKind::Str, "Name of an ipset."),
    ArgSpec::new(
        "match_set_flags",
        ArgKind::Str,
        "The part of the packet to look up in the set.",
    )
    .choices(&["src", "dst", "src,dst", "dst,src", "dst,dst", "src,src"]),
    ArgSpec::new(
        "limit",
        ArgKind::Str,
        "Maximum average match rate, such as 5/second.",
    ),
    ArgSpec::new(
        "limit_burst",
        ArgKind::Str,
        "Maximum burst before limit applies.",
    ),
    ArgSpec::new(
        "uid_owner",
        ArgKind::Str,
        "Match packets from processes of this user.",
    ),
    ArgSpec::new(
        "gid_owner",
        ArgKind::Str,
        "Match packets from processes of this group.",
    ),
    ArgSpec::new(
        "reject_with",
        ArgKind::Str,
        "Error packet to return to the sender. Implies jump REJECT.",
    ),
    ArgSpec::new("icmp_type", ArgKind::Str, "The ICMP type."),
    ArgSpec::new("comment", ArgKind::Str, "Comment for the rule."),
];

/// Words under way.
struct RuleWords(Vec<String>);

impl RuleWords {
    /// A flag and its value, negated when it begins with `!`.
    fn add(&mut self, flag: &str, value: Option<&String>) {
        let Some(value) = value else {
            return;
        };
        match value.strip_prefix('!') {
            Some(value) => self.all(&["!", flag, value.trim_start()]),
            None => self.all(&[flag, value]),
        }
    }

    fn all(&mut self, words: &[&str]) {
        self.0.extend(words.iter().map(|word| (*word).to_owned()));
    }

    /// Loads an extension for a value, unless the task names it.
    fn load(&mut self, name: &str, rule: &IptablesRule) {
        if !rule.matches.iter().any(|known| known == name) {
            self.all(&["-m", name]);
        }
    }
}

impl IptablesRule {
    /// Leaves out what is empty.
    pub(super) fn prepare(&mut self, ip_version: &str) {
        self.v6 = ip_version == "ipv6";
        for list in [
            &mut self.matches,
            &mut self.ctstate,
            &mut self.destination_ports,
        ] {
            list.retain(|item| !item.is_empty());
        }
    }

    /// What some arguments mean for others.
    pub(super) fn complete(&mut self) -> Result<(), ModuleFailure> {
        if self.log_prefix.is_some() || self.log_level.is_some() {
            let jump = self.jump.get_or_insert_with(|| "LOG".to_owned());
            if jump != "LOG" {
                return Err(ModuleFailure::new(
                    "Logging options can only be used with the LOG jump target.",
                ));
            }
        }
        match (self.jump.as_deref() == Some("TEE"), self.gateway.is_some()) {
            (true, false) => Err(ModuleFailure::new("jump: TEE needs gateway")),
            (false, true) => Err(ModuleFailure::new("gateway works only with jump: TEE")),
            _ => Ok(()),
        }
    }

    pub(super) fn wait(&self) -> Option<String> {
        self.wait.clone()
    }

    /// In the order in which Ansible gives them: iptables compares rules, but people compare lines.
    pub(super) fn words(&self) -> Vec<String> {
        let mut words = RuleWords(Vec::new());
        words.add("-w", self.wait.as_ref());
        words.add("-p", self.protocol.as_ref());
        words.add("-s", self.source.as_ref());
        words.add("-d", self.destination.as_ref());
        for name in &self.matches {
            words.add("-m", Some(name));
        }
        if let Some(flags) = &self.tcp_flags {
            words.all(&[
                "--tcp-flags",
                &flags.flags.join(","),
                &flags.flags_set.join(","),
            ]);
        }
        words.add("-j", self.jump.as_ref());
        words.add("--gateway", self.gateway.as_ref());
        words.add("--log-prefix", self.log_prefix.as_ref());
        words.add("--log-level", self.log_level.as_ref());
        words.add("--to-destination", self.to_destination.as_ref());
        if !self.destination_ports.is_empty() {
            words.load("multiport", self);
            words.all(&["--dports", &self.destination_ports.join(",")]);
        }
        words.add("--to-source", self.to_source.as_ref());
        words.add("-g", self.goto.as_ref());
        words.add("-i", self.in_interface.as_ref());
        words.add("-o", self.out_interface.as_ref());
        words.add("-f", self.fragment.as_ref());
        words.add("-c", self.set_counters.as_ref());
        words.add("--source-port", self.source_port.as_ref());
        words.add("--destination-port", self.destination_port.as_ref());
        words.add("--to-ports", self.to_ports.as_ref());
        for (flag, mark) in [
            ("--set-dscp", &self.set_dscp_mark),
            ("--set-dscp-class", &self.set_dscp_mark_class),
        ] {
            words.add(flag, mark.as_ref());
            if mark.is_some() && self.jump.as_deref() != Some("DSCP") {
                words.all(&["-j", "DSCP"]);
            }
        }
        match self.syn.as_str() {
            "match" => words.all(&["--syn"]),
            "negate" => words.all(&["!", "--syn"]),
            _ => {}
        }
        self.extensions(&mut words);
        words.0
    }

    /// What needs an extension.
    fn extensions(&self, words: &mut RuleWords) {
        if !self.ctstate.is_empty() {
            let states = self.ctstate.join(",");
            if self.matches.iter().any(|name| name == "conntrack") {
                words.all(&["--ctstate", &states]);
            } else if self.matches.iter().any(|name| name == "state") {
                words.all(&["--state", &states]);
            } else {
                words.all(&["-m", "conntrack", "--ctstate", &states]);
            }
        }
        if self.src_range.is_some() || self.dst_range.is_some() {
            words.load("iprange", self);
            words.add("--src-range", self.src_range.as_ref());
            words.add("--dst-range", self.dst_range.as_ref());
        }
        if let Some(set) = &self.match_set {
            words.load("set", self);
            words.add("--match-set", Some(set));
            words.0.extend(self.match_set_flags.clone());
        }
        if self.limit.is_some() || self.limit_burst.is_some() {
            words.load("limit", self);
        }
        words.add("--limit", self.limit.as_ref());
        words.add("--limit-burst", self.limit_burst.as_ref());
        if self.uid_owner.is_some() {
            words.load("owner", self);
        }
        words.add("--uid-owner", self.uid_owner.as_ref());
        if self.gid_owner.is_some() {
            words.load("owner", self);
        }
        words.add("--gid-owner", self.gid_owner.as_ref());
        if self.jump.is_none() && self.reject_with.is_some() {
            words.all(&["-j", "REJECT"]);
        }
        words.add("--reject-with", self.reject_with.as_ref());
        let icmp = if self.v6 {
            "--icmpv6-type"
        } else {
            "--icmp-type"
        };
        words.add(icmp, self.icmp_type.as_ref());
        if self.comment.is_some() {
            words.load("comment", self);
        }
        words.add("--comment", self.comment.as_ref());
    }
}
