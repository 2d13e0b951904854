//! How the same file differs on two nodes, apart from what each has of its own. Pure.

use super::machine_identity::has_provider_id;
use crate::facts::configuration::pod::REVISION;
use crate::facts::node::rewrite_settings::{HostSubstitution, NodeNames};
use kopsrun_cluster::pki::reissue::IssuedCertificate;

/// What each of the two has, in words that are safe to print. None: they are alike. `names` leads from the first node to the second.
pub(crate) fn compare_contents(
    [here, there]: [&[u8]; 2],
    names: &HostSubstitution,
) -> Option<[String; 2]> {
    if here == there {
        return None;
    }
    let opaque = Some(["one content", "another content"].map(str::to_owned));
    let (Ok(text), Ok(other)) = (str::from_utf8(here), str::from_utf8(there)) else {
        return opaque;
    };
    if is_pem(text) && is_pem(other) {
        // Each node has certificates and keys of its own, and the same authorities.
        let is_authority = |bytes| IssuedCertificate::read(bytes).is_some_and(|issued| issued.ca);
        return opaque.filter(|_| is_authority(here) || is_authority(there));
    }
    let (left, right) = (
        split_settings(text, &names.from),
        split_settings(other, &names.to),
    );
    let is_same = |one: &NumberedSetting, two: &NumberedSetting| {
        one.1 == two.1 || names.name(&one.1) == two.1
    };
    if left.len() == right.len() && left.iter().zip(&right).all(|(one, two)| is_same(one, two)) {
        return None;
    }
    // A host may send a megabyte of lines.
    let only_left = Vec::from_iter(left.iter().take(500).filter(|one| {
        let renamed = names.name(&one.1);
        !right.iter().any(|two| two.1 == one.1 || two.1 == renamed)
    }));
    let known = std::collections::BTreeSet::from_iter(
        left.iter()
            .flat_map(|one| [one.1.clone(), names.name(&one.1)]),
    );
    let only_right = Vec::from_iter(right.iter().filter(|two| !known.contains(&two.1)));
    if only_left.is_empty() && only_right.is_empty() {
        return opaque;
    }
    Some([only_left, only_right].map(|settings| {
        let mut shown = Vec::from_iter(settings.iter().take(4).map(|one| describe_setting(one)));
        shown.extend((settings.len() > 4).then(|| format!("{} more", settings.len() - 4)));
        if shown.is_empty() {
            "not set".to_owned()
        } else {
            shown.join(", ")
        }
    }))
}

/// A line or one flag of it, with the line's number.
type NumberedSetting = (usize, String);

fn split_settings(text: &str, own: &NodeNames) -> Vec<NumberedSetting> {
    // A kubelet would choose the same without them.
    let defaults = [
        format!("--node-ip={}", own.address),
        format!("--hostname-override={}", own.name),
    ];
    let mut settings = Vec::new();
    for (number, line) in (1..).zip(text.lines()) {
        // The first control-plane node has another administrator's kubeconfig.
        let line = line
            .replace("super-admin.conf", "admin.conf")
            .replace(" --", "\n--")
            .replace("\"--", "\"\n--");
        // kopsrun restarts a static pod by an annotation, which may be the only one that it has.
        let is_revision = line.trim() == "annotations:" || line.trim_start().starts_with(REVISION);
        if line.trim_start().starts_with("# ") || is_revision {
            continue;
        }
        for part in line
            .lines()
            .map(|part| part.trim_end_matches([' ', '"', '\\']))
        {
            let is_one_value =
                part.split_whitespace().count() <= 2 && !part.contains([';', '`', '|', '&']);
            let part = match (part.trim_start().split_once(": "), part.split_once('=')) {
                (Some((key @ ("client-certificate-data" | "client-key-data"), data)), _)
                    if is_base64(data) =>
                {
                    key.to_owned()
                }
                _ if is_one_value
                    && has_provider_id(part)
                    && ["providerID", "--provider-id"]
                        .iter()
                        .any(|key| part.starts_with(key)) =>
                {
                    "providerID".to_owned()
                }
                (_, Some((key @ "--etcd-servers", servers))) => {
                    let mut servers = Vec::from_iter(servers.split(','));
                    servers.sort_unstable();
                    format!("{key}={}", servers.join(","))
                }
                _ => part.to_owned(),
            };
            if !part.is_empty() && !defaults.contains(&part) {
                settings.push((number, part));
            }
        }
    }
    settings
}

/// Settings hold passwords of registries and proxies. So a value is shown only if it is short, and its key is harmless.
fn describe_setting((number, text): &NumberedSetting) -> String {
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

/// Certificates and keys, and nothing else.
fn is_pem(text: &str) -> bool {
    text.starts_with("-----BEGIN ")
        && text
            .lines()
            .all(|line| line.starts_with("-----") || is_base64(line))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn compare_texts(one: &str, two: &str) -> Option<[String; 2]> {
        let [from, to] = [1, 2].map(|n| NodeNames {
            name: format!("w{n}"),
            address: format!("10.0.0.{n}"),
            second_address: String::new(),
        });
        compare_contents(
            [one.as_bytes(), two.as_bytes()],
            &HostSubstitution { from, to },
        )
    }

    #[test]
    fn expected_differences_are_left_out() {
        for (one, two) in [
            (
                "A=\"--v=2\"\nlease: w1\nNO_PROXY=w1,w2",
                "A=\"--node-ip=10.0.0.2 --v=2\"\nlease: w2\nNO_PROXY=w1,w2",
            ),
            (
                "- --etcd-servers=a,b\nproviderID: x://1",
                "# new\n- --etcd-servers=b,a\nproviderID: x://2",
            ),
        ] {
            assert_eq!(compare_texts(one, two), None);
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
