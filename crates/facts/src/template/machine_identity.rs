//! Rewrites a file of the template node so that no machine-specific value reaches the new node.
//! No I/O.
//!
//! A file may name its own host for two reasons: as its identity, or as one server among others.
//! The same file on a second node, the witness, shows which reason applies.

use crate::node::rewrite_settings::{HostSubstitution, SERVERS};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use kopsrun_backup::certificate::CertificateInfo;

/// Keys whose value is the same on all nodes.
const SHARED: [&str; 4] = [
    "controlPlaneEndpoint",
    "apiServerEndpoint",
    "IPAddressAllow",
    "image:",
];

/// A file as it is on a second node, for comparison with the template node's version.
#[derive(Clone, Copy)]
pub struct WitnessFile<'a> {
    /// Replaces the template node's names and addresses with those of the second node.
    pub names: &'a HostSubstitution,
    pub text: &'a str,
}

#[derive(Debug, Default, PartialEq, Eq)]
pub struct RewrittenFile {
    pub text: String,
    /// The lines that still hold a value of the template node: the line number, from 1, and the
    /// kind of value, such as `provider ID`.
    pub leftovers: Vec<(usize, &'static str)>,
}

/// Returns true if the line sets a literal provider ID, not an empty one or a variable.
fn has_provider_id(line: &str) -> bool {
    let values = ["providerID:", "--provider-id"]
        .iter()
        .filter_map(|key| line.split_once(key));
    values
        .filter_map(|(_, rest)| {
            rest.split([' ', '=', '"', '\'', '\n'])
                .find(|word| !word.is_empty())
        })
        .any(|value| !value.contains('$') && !value.starts_with('-'))
}

/// Returns true if the certificate in `pem` is issued for the template node.
fn has_own_certificate(pem: &[u8], names: &HostSubstitution) -> bool {
    CertificateInfo::read(pem).is_some_and(|info| {
        info.sans
            .iter()
            .chain([&info.subject])
            .any(|name| names.name(name) != *name)
    })
}

/// Returns true if `line` names a server that all nodes use: a YAML list item that is not a flag's
/// value, a URL, a `server` of a load balancer, or a key of [`SHARED`]. `before` is the previous
/// line.
fn names_server(line: &str, before: &str) -> bool {
    let is_item = line.strip_prefix("- ").is_some_and(|item| {
        !item.contains([' ', '=', '/']) || item.trim_start_matches('"').starts_with("https://")
    });
    is_item && !before.starts_with("- --")
        || line.starts_with("server ")
        || line.contains("endpoints:")
        || line.contains("certSANs:")
        || SHARED.iter().any(|key| line.contains(key))
}

/// Returns `text` with the new node's names and addresses, and the lines that can't be rewritten.
pub fn rewrite_file(
    text: &str,
    names: &HostSubstitution,
    witness: Option<WitnessFile<'_>>,
) -> RewrittenFile {
    let mut rewritten_file = RewrittenFile::default();
    if text.contains("-----BEGIN") {
        if text.contains("PRIVATE KEY-----") && has_own_certificate(text.as_bytes(), names) {
            rewritten_file.leftovers.push((1, "certificate"));
        }
        if text.starts_with("-----BEGIN") {
            text.clone_into(&mut rewritten_file.text);
            return rewritten_file;
        }
    }

    // A host name without a digit or a domain may also be an ordinary word.
    let is_distinct = names
        .from
        .name
        .contains(|letter: char| letter.is_ascii_digit() || letter == '.');
    let witness_has = |line: &str| {
        witness.is_some_and(|file| file.text.lines().any(|other| other.trim() == line))
    };

    let by_keys = names.settings(text);
    let mut before = "";
    for (index, (whole, by_key)) in text
        .split_inclusive('\n')
        .zip(by_keys.split_inclusive('\n'))
        .enumerate()
    {
        let line = whole.trim();
        let for_witness = witness
            .map(|file| file.names.name(line))
            .filter(|other| other != line && witness_has(other));
        let is_only_address = by_key == names.addresses(whole) || by_key == whole;
        let is_list = |text: &str| {
            SERVERS
                .iter()
                .any(|key| text.contains(key) || before.ends_with(key))
        };
        let certificate = line
            .strip_prefix("client-certificate-data: ")
            .and_then(|data| STANDARD.decode(data).ok());

        let mut leftover = None;
        if line.starts_with('#') {
            rewritten_file.text += whole;
        } else if has_provider_id(line) {
            leftover = Some("provider ID");
            rewritten_file.text += by_key;
        } else if let Some(pem) = certificate {
            leftover = has_own_certificate(&pem, names).then_some("certificate");
            rewritten_file.text += whole;
        } else if (is_only_address || line.ends_with(".pem")) && witness_has(line) {
            rewritten_file.text += whole;
        } else if for_witness.is_some() && !is_list(line)
            || is_distinct
                && (before == "nodeRegistration:" || line.starts_with("nodeRegistration:"))
        {
            rewritten_file.text += &names.name(whole);
        } else if is_only_address && names_server(line, before) {
            rewritten_file.text += whole;
        } else {
            // The new name may contain the old one.
            let mut words = by_key.split_whitespace().filter(|word| {
                !is_list(word) && !word.contains("://") && !word.contains(&names.to.name)
            });
            leftover =
                (is_distinct && words.any(|word| names.name(word) != word)).then_some("name");
            rewritten_file.text += by_key;
        }

        rewritten_file
            .leftovers
            .extend(leftover.map(|what| (index + 1, what)));
        before = line;
    }
    rewritten_file
}

impl RewrittenFile {
    /// Returns true if `own`, the file on the new machine, is this file with another value in each
    /// line that has a leftover. In this way an operator supplies values that kopsrun can't know.
    pub fn is_corrected_by(&self, own: &str, template: &str) -> bool {
        let is_near =
            own.lines().count().abs_diff(self.text.lines().count()) <= self.leftovers.len();
        let lines = self.leftovers.iter().flat_map(|(number, _)| {
            [&self.text, template].map(|text| text.lines().nth(number - 1))
        });
        let is_pem = own.starts_with("-----BEGIN");
        if is_pem {
            own != template
        } else {
            is_near
                && lines
                    .flatten()
                    .all(|line| !own.lines().any(|other| other == line))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::rewrite_settings::NodeNames;

    fn names(to: u8) -> HostSubstitution {
        let [from, to] = [1, to].map(|n| NodeNames {
            name: format!("cp{n}"),
            address: format!("10.0.0.{n}"),
            second_address: String::new(),
        });
        HostSubstitution { from, to }
    }

    /// Rewrites `text` from `cp1` to `cp6`. `<N>` stands for the node's own number.
    fn rewrite_for_six(text: &str, has_witness: bool) -> RewrittenFile {
        let second = names(2);
        let other = text.replace("<N>", "2");
        rewrite_file(
            &text.replace("<N>", "1"),
            &names(6),
            has_witness.then_some(WitnessFile {
                names: &second,
                text: &other,
            }),
        )
    }

    #[test]
    fn known_settings_need_no_second_node() {
        let text = "- name: vip_nodename\n  value: cp<N>\nEnvironment=\"NO_PROXY=cp1,10.0.0.1\"\n- name: NO_PROXY\n  value: cp1,10.0.0.1\n# on cp1
controlPlaneEndpoint: 10.0.0.1:6443\ncertSANs:\n- cp1\n- \"https://10.0.0.1:2379\"\n- --bind\n- 10.0.0.<N>\nnodeRegistration:\n  name: \"cp<N>\"
address: 10.0.0.<N>\nproviderID: \"\"\ncertFile: /ssl/node-cp<N>.pem\n";
        for has_witness in [false, true] {
            let rewritten_file = rewrite_for_six(text, has_witness);
            assert_eq!(
                (rewritten_file.text, rewritten_file.leftovers),
                (text.replace("<N>", "6"), Vec::new())
            );
        }
    }

    #[test]
    fn a_second_node_explains_unknown_settings() {
        let text = "lease: holder-cp<N>\nlogHost: cp1\nntp: 10.0.0.1\ncert: /node-cp1.pem\n";
        let rewritten_file = rewrite_for_six(text, true);
        assert_eq!(
            (rewritten_file.text, rewritten_file.leftovers),
            (text.replace("<N>", "6"), Vec::new())
        );
        assert_eq!(
            rewrite_for_six(text, false).leftovers,
            [(1, "name"), (2, "name")]
        );
    }

    #[test]
    fn only_the_operator_knows_a_provider_id() {
        for text in [
            "a: 1\nproviderID: aws:///i-<N>\n",
            "a=1\nA=\"--provider-id aws:///i-<N>\"\n",
        ] {
            let rewritten_file = rewrite_for_six(text, true);
            assert_eq!(rewritten_file.leftovers, [(2, "provider ID")]);
            let accepts = |own: &str| rewritten_file.is_corrected_by(own, &rewritten_file.text);
            assert!(
                accepts(&text.replace("<N>", "6"))
                    && !accepts(&rewritten_file.text)
                    && !accepts("")
            );
        }
    }
}
