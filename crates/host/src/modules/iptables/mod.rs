//! `iptables`: rules, chains and policies of the packet filter in the kernel, by the host's iptables. What is there is
//! asked with `iptables -C`; nothing is saved for the next start.

mod rule;

use crate::process::missing_program_words;
use crate::{
    ArgKind, ArgRule as Need, ArgSpec, Module, ModuleContext, ModuleFailure, ModuleOutcome,
    ModuleSpec, ProcessOutput, ReturnSpec,
};
use rule::IptablesRule;
use serde::Deserialize;

#[derive(Deserialize)]
pub struct IptablesArgs {
    table: String,
    state: String,
    action: String,
    rule_num: Option<String>,
    ip_version: String,
    chain: Option<String>,
    chain_management: bool,
    flush: bool,
    policy: Option<String>,
    numeric: bool,
    #[serde(flatten)]
    rule: IptablesRule,
}

impl Module for IptablesArgs {
    const SPEC: ModuleSpec = ModuleSpec::new(
        "iptables",
        "Manages iptables rules, chains and policies in the kernel. They are lost at the next reboot.",
        &ARGS,
    )
    .rules(&[Need::Exclusive(&["set_dscp_mark", "set_dscp_mark_class"]), Need::Exclusive(&["flush", "policy"])])
    .with_return_values(&[
        ReturnSpec::new("rule", "The rule, as passed to iptables."),
        ReturnSpec::new("chain", "The value of the argument. table, state, flush, ip_version, chain_management and wait are returned too."),
    ]);

    fn run(mut self, cx: &ModuleContext) -> Result<ModuleOutcome, ModuleFailure> {
        self.rule.prepare(&self.ip_version);
        // Returned as the task has it: without the jump that logging means.
        let rule_text = self.rule.words().join(" ");
        self.rule.complete()?;
        let Some(chain) = self.chain.clone().or_else(|| self.flush.then(String::new)) else {
            return Err(ModuleFailure::new(
                "Either chain or flush parameter must be specified.",
            ));
        };
        let name = if self.ip_version == "ipv6" {
            "ip6tables"
        } else {
            "iptables"
        };
        let program = cx.find_program(name).ok_or_else(|| {
            ModuleFailure::new(format!(
                "{name} is not installed on this host: install the package iptables first"
            ))
            .words(missing_program_words(cx, name))
        })?;
        let words = self.rule.words();
        let tables = KernelTables {
            cx,
            program: program.to_string_lossy().into_owned(),
            this: &self,
            chain: &chain,
        };
        let changed = if self.flush {
            tables.flush()?
        } else if let Some(policy) = &self.policy {
            tables.policy(policy)?
        } else if words.is_empty() {
            tables.chain_alone()?
        } else {
            tables.rule(&words)?
        };
        Ok(ModuleOutcome::changed(changed)
            .with("ip_version", self.ip_version.as_str())
            .with("table", self.table.as_str())
            .with("chain", self.chain.clone())
            .with("flush", self.flush)
            .with("rule", rule_text)
            .with("state", self.state.as_str())
            .with("chain_management", self.chain_management)
            .with("wait", self.rule.wait()))
    }
}

/// One call on the tables of the kernel.
struct KernelTables<'a> {
    cx: &'a ModuleContext,
    program: String,
    this: &'a IptablesArgs,
    chain: &'a str,
}

impl KernelTables<'_> {
    fn call(&self, words: &[&str]) -> Result<ProcessOutput, ModuleFailure> {
        self.cx
            .process(&self.program)
            .args(["-t", &self.this.table])
            .args(words)
            .system()
            .run()
    }

    fn change(&self, words: &[&str]) -> Result<(), ModuleFailure> {
        if self.cx.check() {
            return Ok(());
        }
        let what = format!(
            "{} -t {} {}",
            self.program,
            self.this.table,
            words.join(" ")
        );
        self.call(words)?
            .check(&what)
            .map_err(|failure| failure.stderr_words(|said| said.trim_end().to_owned()))?;
        Ok(())
    }

    fn flush(&self) -> Result<bool, ModuleFailure> {
        let mut words = vec!["-F"];
        if !self.chain.is_empty() {
            words.push(self.chain);
        }
        self.change(&words)?;
        Ok(true)
    }

    fn policy(&self, policy: &str) -> Result<bool, ModuleFailure> {
        let mut words = vec!["-L", self.chain];
        if self.this.numeric {
            words.push("--numeric");
        }
        let output = self.call(&words)?.check("cannot list the chain")?;
        let text = output.stdout_text();
        let now = text
            .lines()
            .next()
            .and_then(|line| line.split_once("(policy "))
            .and_then(|(_, rest)| rest.split([' ', ')']).next())
            .ok_or_else(|| {
                ModuleFailure::new(format!(
                    "Can't detect current policy of the chain {}: only built-in chains have one",
                    self.chain
                ))
            })?;
        if now == policy {
            return Ok(false);
        }
        self.change(&["-P", self.chain, policy])?;
        Ok(true)
    }

    fn has_chain(&self) -> Result<bool, ModuleFailure> {
        let mut words = vec!["-L", self.chain];
        if self.this.numeric {
            words.push("--numeric");
        }
        Ok(self.call(&words)?.ok())
    }

    /// Without a rule the task is about the chain itself.
    fn chain_alone(&self) -> Result<bool, ModuleFailure> {
        let wanted = self.this.state == "present";
        if self.has_chain()? == wanted {
            return Ok(false);
        }
        if self.this.chain_management {
            self.change(&[if wanted { "-N" } else { "-X" }, self.chain])?;
        }
        Ok(true)
    }

    fn rule(&self, words: &[String]) -> Result<bool, ModuleFailure> {
        let wanted = self.this.state == "present";
        let words: Vec<&str> = words.iter().map(String::as_str).collect();
        let with = |start: &[&'static str], number: Option<&str>| -> Vec<String> {
            let mut all: Vec<String> = start.iter().map(|word| (*word).to_owned()).collect();
            all.push(self.chain.to_owned());
            all.extend(number.map(ToOwned::to_owned));
            all.extend(words.iter().map(|word| (*word).to_owned()));
            all
        };
        let run =
            |all: Vec<String>| self.change(&all.iter().map(String::as_str).collect::<Vec<_>>());
        let ask = with(&["-C"], None);
        let there = self
            .call(&ask.iter().map(String::as_str).collect::<Vec<_>>())?
            .ok();
        if there == wanted {
            return Ok(false);
        }
        match (wanted, self.this.action.as_str()) {
            (false, _) => run(with(&["-D"], None))?,
            (true, "insert") => run(with(&["-I"], self.this.rule_num.as_deref()))?,
            (true, _) => run(with(&["-A"], None))?,
        }
        Ok(true)
    }
}

const ARGS: [ArgSpec; 46] = crate::spec::join(
    [
        ArgSpec::new("table", ArgKind::Str, "The table.")
            .choices(&["filter", "nat", "mangle", "raw", "security"])
            .default("filter"),
        ArgSpec::new(
            "state",
            ArgKind::Str,
            "Whether the rule should exist. Without a rule: whether the chain should.",
        )
        .choices(&["absent", "present"])
        .default("present"),
        ArgSpec::new(
            "action",
            ArgKind::Str,
            "Append a new rule, or insert it at the top (or at rule_num).",
        )
        .choices(&["append", "insert"])
        .default("append"),
        ArgSpec::new(
            "rule_num",
            ArgKind::Str,
            "With action insert: the position of the new rule.",
        ),
        ArgSpec::new("ip_version", ArgKind::Str, "iptables or ip6tables.")
            .choices(&["ipv4", "ipv6"])
            .default("ipv4"),
        ArgSpec::new("chain", ArgKind::Str, "The chain."),
        ArgSpec::new(
            "chain_management",
            ArgKind::Bool,
            "In a task without a rule: create the chain, or remove it with state absent.",
        )
        .default("no"),
        ArgSpec::new(
            "flush",
            ArgKind::Bool,
            "Remove all rules of the chain, or of the table.",
        )
        .default("no"),
        ArgSpec::new(
            "policy",
            ArgKind::Str,
            "Default policy for packets that match no rule.",
        )
        .choices(&["ACCEPT", "DROP", "QUEUE", "RETURN"]),
        ArgSpec::new("numeric", ArgKind::Bool, "List chains without DNS lookups.").default("no"),
    ],
    rule::ARGS,
);
