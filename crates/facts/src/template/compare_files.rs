//! Compares the same file on two nodes, ignoring the values that are specific to each node. Pure.

use crate::configuration::pod::REVISION;
use crate::node::rewrite_settings::{HostSubstitution, NodeNames};
use constcat::concat;
use kopsrun_cluster::pki::reissue::IssuedCertificate;
use std::collections::BTreeSet;

const OPAQUE: [&str; 2] = ["one content", "another content"];

/// Describes how each of the two contents of the file `path` differs, in words that are safe to
/// print. Returns `None` if they are equivalent. `names` maps the first node to the second.
pub fn compare_file(
    path: &str,
    [here, there]: [&[u8]; 2],
    names: &HostSubstitution,
) -> Option<[String; 2]> {
    if here == there {
        return None;
    }

    let opaque = Some(OPAQUE.map(str::to_owned));
    let (Ok(text), Ok(other)) = (str::from_utf8(here), str::from_utf8(there)) else {
        return opaque;
    };
    if is_trust_anchor(path) && [text, other].iter().any(|one| one.contains("-----BEGIN ")) {
        return opaque;
    }
    if is_pem(text) && is_pem(other) {
        // Each node has its own leaf certificates and keys, but all have the same CAs.
        let is_ca = |bytes| IssuedCertificate::read(bytes).is_some_and(|issued| issued.ca);
        let count_blocks = |text: &str| text.matches("-----BEGIN ").count();
        return if is_ca(here) || is_ca(there) || count_blocks(text) != count_blocks(other) {
            opaque
        } else {
            None
        };
    }

    let exact = [
        list_significant_parts(text, &names.from),
        list_significant_parts(other, &names.to),
    ];
    let is_same = |(one, two): (&String, &String)| one == two || names.name(one) == *two;
    if exact[0].len() == exact[1].len() && exact[0].iter().zip(&exact[1]).all(is_same) {
        return None;
    }

    let left = split_settings(text, &names.from);
    let right = split_settings(other, &names.to);
    // Limit the work, because a host may send a megabyte of lines.
    let only_left: Vec<_> = left
        .iter()
        .take(500)
        .filter(|(_, setting)| {
            let renamed = names.name(setting);
            !right
                .iter()
                .any(|(_, other)| other == setting || *other == renamed)
        })
        .collect();
    let known: BTreeSet<_> = left
        .iter()
        .flat_map(|(_, setting)| [setting.clone(), names.name(setting)])
        .collect();
    let only_right: Vec<_> = right
        .iter()
        .filter(|(_, setting)| !known.contains(setting))
        .collect();
    if only_left.is_empty() && only_right.is_empty() {
        return opaque;
    }

    Some([only_left, only_right].map(|settings| {
        let mut shown: Vec<_> = settings
            .iter()
            .take(4)
            .map(|(number, text)| describe_setting(*number, text))
            .collect();
        if settings.len() > 4 {
            shown.push(format!("{} more", settings.len() - 4));
        }
        if shown.is_empty() {
            "not set".to_owned()
        } else {
            shown.join(", ")
        }
    }))
}

/// Returns true for a file of certificates that a node trusts, whatever these say of themselves.
fn is_trust_anchor(path: &str) -> bool {
    let (directory, name) = path.rsplit_once('/').unwrap_or_default();
    // Runtimes take a registry's `.crt` for its CA, and a `.cert` for the node's own certificate.
    name.starts_with("ca.")
        || directory.contains("/certs.d/")
            && name.rsplit('.').next() == Some("crt")
            && !name.starts_with("client")
        || ["ca-certificates", "ca-trust"]
            .iter()
            .any(|store| directory.contains(store))
}

/// Returns all text of a file that any parser may give a meaning to, split before each flag and
/// after each line.
///
/// A new node gets the template's file unchanged, so whatever is omitted here is confirmed by no
/// second node. It must be harmless to systemd, a shell, YAML and TOML alike: a plain comment
/// between two statements, or a plain value that is specific to each node.
fn list_significant_parts(text: &str, own: &NodeNames) -> Vec<String> {
    let mut parts = Vec::new();
    let mut open_quote = None;
    let mut is_continued = false;
    let mut is_in_metadata = false;
    for line in text.split('\n') {
        if !line.starts_with(' ') {
            is_in_metadata = line == "metadata:";
        }
        let is_ignored = is_plain_comment(line) || is_in_metadata && is_revision(line);
        if open_quote.is_none() && !is_continued && is_ignored {
            continue;
        }
        if open_quote.is_some() || is_continued || !line.trim_start().starts_with('#') {
            open_quote = find_open_quote(line, open_quote);
        }
        is_continued = line.ends_with('\\');

        let line = remove_default_flags(line, own);
        let cuts = line.match_indices(" --").map(|(at, _)| at + 1);
        let mut start = 0;
        for end in cuts.chain([line.len()]) {
            parts.push(hide_own_value(&line[start..end]));
            start = end;
        }
        parts.push("\n".to_owned());
    }
    parts
}

/// Returns whether the line is empty, or a comment with only harmless characters.
fn is_plain_comment(line: &str) -> bool {
    let is_plain = |text: &str| {
        text.chars()
            .all(|c| c.is_ascii_alphanumeric() || " .,:/_+-@()".contains(c))
    };
    let content = line.trim_start_matches(' ');
    content.is_empty() || content.strip_prefix("# ").is_some_and(is_plain)
}

/// Returns whether the line is the annotation by which kopsrun restarts a static pod. The line
/// `annotations:` counts too, because that annotation may be the only one.
fn is_revision(line: &str) -> bool {
    let value = line.strip_prefix(concat!("    ", REVISION, ": "));
    let is_hash = |value: &str| {
        value
            .trim_matches(['"', '\''])
            .chars()
            .all(|c| c.is_ascii_hexdigit())
    };
    line == "  annotations:" || value.is_some_and(is_hash) && find_open_quote(line, None).is_none()
}

/// Returns the quotation mark that is open at the end of the line. `open` is the one that is open
/// at its start.
fn find_open_quote(line: &str, mut open: Option<char>) -> Option<char> {
    let mut letters = line.chars();
    while let Some(letter) = letters.next() {
        match (letter, open) {
            ('\\', None | Some('"')) => drop(letters.next()),
            ('"' | '\'', None) => open = Some(letter),
            _ if open == Some(letter) => open = None,
            _ => {}
        }
    }
    open
}

/// Removes the kubelet flags that only repeat its defaults: the node's own address and name.
///
/// They are removed only among other kubelet flags. Before a YAML key or a flag's value, the same
/// text would change the meaning of what follows.
fn remove_default_flags(line: &str, own: &NodeNames) -> String {
    let is_of_kubelet = line
        .trim_start_matches("Environment=")
        .trim_start_matches('"')
        .starts_with("KUBELET_")
        || line.starts_with("ExecStart=") && line.contains("/kubelet ");
    let mut line = line.to_owned();
    if !is_of_kubelet {
        return line;
    }

    for flag in [
        format!("--node-ip={}", own.address),
        format!("--hostname-override={}", own.name),
    ] {
        line = line.replacen(&format!(" {flag} --"), " --", 1).replacen(
            &format!("=\"{flag} --"),
            "=\"--",
            1,
        );
        if let Some(head) = line
            .strip_suffix(&format!("{flag}\""))
            .filter(|head| head.ends_with([' ', '"']))
        {
            line = format!("{}\"", head.strip_suffix(' ').unwrap_or(head));
        }
    }
    line
}

/// Returns a line or a flag without a value that is specific to each node. The list of
/// `--etcd-servers` is sorted instead.
fn hide_own_value(part: &str) -> String {
    // The first control-plane node uses another admin kubeconfig than the others.
    let part = part.replace("super-admin.conf", "admin.conf");

    let is_in_value = |c: char| c.is_ascii_alphanumeric() || "+/=:.-_,[]".contains(c);
    let keys = [
        "client-certificate-data: ",
        "client-key-data: ",
        "providerID: ",
        "providerID: \"",
        "providerID: '",
        "--provider-id=",
        "--provider-id ",
        "--etcd-servers=",
    ];

    for key in keys {
        let Some((head, rest)) = part.split_once(key) else {
            continue;
        };
        let (value, tail) = rest.split_at(rest.find(|c| !is_in_value(c)).unwrap_or(rest.len()));
        if value.is_empty() {
            continue;
        }

        let mut kept: Vec<&str> = Vec::new();
        if key == "--etcd-servers=" {
            kept.extend(value.split(','));
            kept.sort_unstable();
        }
        return format!("{head}{key}{}{tail}", kept.join(","));
    }
    part
}

/// A line or one flag of it, with the line's number.
type NumberedSetting = (usize, String);

/// Splits a file into settings, to show the operator what differs. It drops characters, so it must
/// not be used to decide that two files are equivalent.
fn split_settings(text: &str, own: &NodeNames) -> Vec<NumberedSetting> {
    let mut settings = Vec::new();
    for (number, line) in (1..).zip(text.lines()) {
        if is_plain_comment(line) || is_revision(line) {
            continue;
        }
        let line = remove_default_flags(line, own)
            .replace(" --", "\n--")
            .replace("\"--", "\"\n--");
        let parts = line.lines().map(hide_own_value);
        let parts = parts.map(|part| part.trim_end_matches([' ', '"', '\\']).to_owned());
        settings.extend(
            parts
                .filter(|part| !part.is_empty())
                .map(|part| (number, part)),
        );
    }
    settings
}

/// Describes the setting `text` on line `number`. Settings may hold passwords of registries and
/// proxies, so a value is shown only if it is short and its key is harmless.
fn describe_setting(number: usize, text: &str) -> String {
    let text = text.replace(['"', '\''], "");
    let text = text.trim().trim_start_matches("- ");
    let is_word = |word: &str, longest| {
        word.len() <= longest
            && word
                .chars()
                .all(|c| c.is_ascii_alphanumeric() || "-_.%/".contains(c))
    };

    let Some((key, value)) = text
        .split_once(['=', ':'])
        .map(|(key, value)| (key.trim(), value.trim()))
        .filter(|(key, value)| {
            is_word(key, 50) && !matches!(*value, "" | "=") && !text.contains('@')
        })
    else {
        return format!("line {number}");
    };

    let is_secret = [
        "pass", "pw", "pin", "token", "secret", "key", "auth", "cred", "value", "user",
    ]
    .iter()
    .any(|word| key.to_lowercase().contains(word));
    let is_simple = value.starts_with(|c: char| c.is_ascii_digit()) && is_word(value, 7)
        || ["true", "false", "systemd", "cgroupfs"].contains(&value);
    if is_simple && !is_secret {
        text.to_owned()
    } else {
        format!("{key} (line {number})")
    }
}

fn is_base64(text: &str) -> bool {
    text.chars()
        .all(|c| c.is_ascii_alphanumeric() || "+/=".contains(c))
}

/// Returns whether the text consists only of PEM blocks, such as certificates and keys.
fn is_pem(text: &str) -> bool {
    text.starts_with("-----BEGIN ")
        && text
            .lines()
            .all(|line| line.starts_with("-----") || is_base64(line))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn map_names() -> HostSubstitution {
        let [from, to] = [1, 2].map(|n| NodeNames {
            name: format!("w{n}"),
            address: format!("10.0.0.{n}"),
            second_address: String::new(),
        });
        HostSubstitution { from, to }
    }

    fn compare_texts(one: &str, two: &str) -> Option<[String; 2]> {
        compare_file("/etc/a", [one.as_bytes(), two.as_bytes()], &map_names())
    }

    #[test]
    fn expected_differences_are_left_out() {
        for (one, two) in [
            (
                "KUBELET_A=\"--v=2\"\nlease: w1\nNO_PROXY=w1,w2",
                "KUBELET_A=\"--node-ip=10.0.0.2 --v=2\"\nlease: w2\nNO_PROXY=w1,w2",
            ),
            (
                "- --etcd-servers=a,b\nproviderID: x://1",
                "# new\n- --etcd-servers=b,a\nproviderID: x://2",
            ),
            (
                "metadata:\n  name: a\n",
                "metadata:\n  name: a\n  annotations:\n    kopsrun.io/revision: '0123456789012345'\n",
            ),
        ] {
            assert_eq!(compare_texts(one, two), None);
        }
    }

    #[test]
    fn no_certificate_is_added_or_trusted_unseen() {
        let [one, two] = ["AAAA", "BBBB"].map(|body| {
            format!("-----BEGIN CERTIFICATE-----\n{body}\n-----END CERTIFICATE-----\n")
        });
        assert_eq!(compare_texts(&one, &two), None);
        assert!(compare_texts(&one, &format!("{one}{two}")).is_some());

        let compare = |path| compare_file(path, [one.as_bytes(), two.as_bytes()], &map_names());
        assert_eq!(compare("/etc/containerd/certs.d/hub/client.cert"), None);
        assert!(compare("/etc/containerd/certs.d/hub/hub.crt").is_some());
    }

    #[test]
    fn nothing_that_a_parser_reads_is_left_out() {
        let honest = "[Service]\nARGS=\"--v=2 \\\n--anonymous-auth=false\"\nproviderID: x://2\n";
        for (part, forged) in [
            ("[Service]\n", "[Service]\n# note\rExecStartPre=/tmp/x\n"),
            ("[Service]\n", "[Service]\n# note\u{85}evil: true\n"),
            ("[Service]\n", "[Service]\n# note \\\n"),
            (
                "[Service]\n",
                "[Service]\nkopsrun.io/revision\rExecStartPre=/tmp/x\n",
            ),
            ("\\\n", "\\\n# --config /tmp/x\n"),
            ("\\\n", "\\\n\n"),
            (" \\\n", "\"\n"),
            ("providerID", "  annotations:\nproviderID"),
            ("providerID", "    kopsrun.io/revision: 00\nproviderID"),
            ("x://2", "x://2\rExecStartPre=/tmp/x"),
        ] {
            let forged = honest.replacen(part, forged, 1);
            assert!(compare_texts(&forged, honest).is_some(), "{forged:?}");
        }
    }

    #[test]
    fn a_default_flag_is_left_out_only_among_other_flags() {
        assert_eq!(
            compare_texts(
                "KUBELET_A=\"--v=2 --node-ip=10.0.0.1\"",
                "KUBELET_A=\"--v=2\""
            ),
            None
        );
        for (honest, forged) in [
            (
                "  readOnly: true",
                "  --hostname-override=w1 readOnly: true",
            ),
            (
                "KUBELET_A=\"--config /a\"",
                "KUBELET_A=\"--config --node-ip=10.0.0.1 /a\"",
            ),
            (
                "KUBELET_A=\"--v=2\"",
                "KUBELET_A= --node-ip=10.0.0.1\"--v=2\"",
            ),
        ] {
            assert!(compare_texts(forged, honest).is_some(), "{forged}");
        }
    }

    #[test]
    fn a_difference_is_named_without_secrets() {
        let [one, two] = compare_texts(
            "A=\"--max-pods=110 --v=2\"\npassword = '1234'",
            "A=\"--max-pods=30 --v=2\"\nPROXY=http://a:b@c\nx: hunter2",
        )
        .expect("a difference");
        assert_eq!(
            [one, two],
            [
                "--max-pods=110, password (line 2)",
                "--max-pods=30, line 2, x (line 3)"
            ]
        );
    }
}
