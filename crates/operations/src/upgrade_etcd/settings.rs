//! Finds and translates settings that a newer etcd no longer supports. As flags they keep etcd from
//! starting; as environment variables they are silently ignored. No I/O. The rules come from
//! `embed/config.go` and `features/` of etcd 3.5, 3.6 and 3.7.

/// `--experimental-…` flags that became feature gates. The others lose that prefix.
const GATES: [(&str, &str); 6] = [
    ("initial-corrupt-check", "InitialCorruptCheck"),
    ("compact-hash-check-enabled", "CompactHashCheck"),
    ("enable-lease-checkpoint", "LeaseCheckpoint"),
    ("enable-lease-checkpoint-persist", "LeaseCheckpointPersist"),
    ("stop-grpc-service-on-defrag", "StopGRPCServiceOnDefrag"),
    (
        "txn-mode-write-with-shared-buffer",
        "TxnModeWriteWithSharedBuffer",
    ),
];

pub(super) fn is_removed(flag: &str, minor: u32) -> bool {
    let in_3_6 = matches!(flag, "enable-v2" | "experimental-enable-v2v3" | "proxy")
        || flag.starts_with("proxy-");
    let in_3_7 =
        flag.starts_with("experimental-") || matches!(flag, "discovery" | "discovery-proxy");
    minor >= 6 && in_3_6 || minor >= 7 && in_3_7
}

/// Parses `--name=value` or `ETCD_NAME=value` into flag and value. Returns `None` for other text.
fn read_setting(text: &str) -> Option<(String, &str)> {
    let text = text
        .trim()
        .trim_start_matches("- ")
        .trim_matches(['"', '\'']);
    let text = text
        .strip_prefix("--")
        .or_else(|| text.strip_prefix("ETCD_"))?;
    let (name, value) = text.split_once('=').unwrap_or((text, "true"));
    Some((
        name.trim().to_ascii_lowercase().replace('_', "-"),
        value.trim().trim_matches(['"', '\'']),
    ))
}

/// Returns the first removed setting in a text that is not translated, such as a systemd unit.
pub(super) fn find_removed(text: &str, minor: u32) -> Option<String> {
    let words = text
        .lines()
        .filter(|line| !line.trim_start().starts_with('#'))
        .flat_map(|line| line.split([' ', '\t', '=']));
    words
        .filter_map(read_setting)
        .map(|(flag, _)| flag)
        .find(|flag| is_removed(flag, minor))
}

/// Translates an environment file or a manifest for etcd 3.`minor`. Returns the new text and a
/// sentence for each change. The previous minor version also starts with the new text.
///
/// # Errors
/// A setting that has no successor is in use.
pub(super) fn translate(text: &str, minor: u32) -> Result<(String, Vec<String>), String> {
    let mut lines = Vec::new();
    let mut changes = Vec::new();
    let mut gates = Vec::new();
    let mut gates_line = None;
    let like = |line: &str, flag: &str, value: &str| match line
        .split_once("- ")
        .filter(|(indent, _)| indent.trim().is_empty())
    {
        Some((indent, _)) => format!("{indent}- --{flag}={value}"),
        None => format!(
            "ETCD_{}={value}",
            flag.to_ascii_uppercase().replace('-', "_")
        ),
    };

    for line in text.lines() {
        // 3.6 keeps this flag but refuses this value, which is the default of 3.5.
        if minor >= 6 && read_setting(line) == Some(("v2-deprecation".to_owned(), "not-yet")) {
            changes.push("v2-deprecation=not-yet is removed".to_owned());
            continue;
        }
        let Some((flag, value)) = read_setting(line)
            .filter(|(flag, _)| is_removed(flag, minor) || flag == "feature-gates")
        else {
            lines.push(line.to_owned());
            continue;
        };

        let is_off = ["", "off", "false", "f", "0"].contains(&value.to_ascii_lowercase().as_str());
        let successor = flag
            .strip_prefix("experimental-")
            .filter(|rest| *rest != "enable-v2v3");
        if flag == "feature-gates" {
            if !is_off {
                gates.push(value.to_owned());
            }
            gates_line = Some((lines.len(), line));
        } else if let Some((_, gate)) = GATES.iter().find(|(name, _)| Some(*name) == successor) {
            gates.push(format!("{gate}={}", !is_off));
            gates_line = Some((lines.len(), line));
            changes.push(format!("{flag} becomes the feature gate {gate}"));
        } else if let Some(successor) = successor {
            lines.push(like(line, successor, value));
            changes.push(format!("{flag} becomes {successor}"));
        } else if is_off || flag.starts_with("proxy-") || flag.starts_with("discovery") {
            changes.push(format!("{flag} is removed"));
        } else {
            return Err(format!(
                "{flag} is on, but etcd 3.6 no longer has the v2 API"
            ));
        }
    }

    if let Some((at, line)) = gates_line {
        lines.insert(at, like(line, "feature-gates", &gates.join(",")));
    }
    Ok((lines.join("\n") + "\n", changes))
}

/// Returns the image of the first container in a manifest, if any.
pub(super) fn image_of(manifest: &str) -> Option<&str> {
    let image = manifest
        .lines()
        .find_map(|line| line.trim_start_matches([' ', '-']).strip_prefix("image:"))?;
    Some(image.trim().trim_matches(['"', '\'']))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_check_that_was_on_stays_on() {
        let text = |text, minor| translate(text, minor).map(|(text, _)| text);
        let file = "ETCD_PROXY=off\nETCD_EXPERIMENTAL_INITIAL_CORRUPT_CHECK=True\n";
        assert_eq!(text(file, 5).as_deref(), Ok(file));
        assert_eq!(
            text(file, 7).as_deref(),
            Ok("ETCD_FEATURE_GATES=InitialCorruptCheck=true\n")
        );
        let flags = "  - --feature-gates=A=true\n  - --experimental-initial-corrupt-check\n  - \"--experimental-corrupt-check-time=1h\"\n";
        let new =
            "  - --feature-gates=A=true,InitialCorruptCheck=true\n  - --corrupt-check-time=1h\n";
        assert_eq!(text(flags, 7).as_deref(), Ok(new));
        assert_eq!(text(new, 7).as_deref(), Ok(new));
        assert_eq!(text("ETCD_V2_DEPRECATION=not-yet", 6).as_deref(), Ok("\n"));
        assert!(text("ETCD_ENABLE_V2=\"true\"", 6).is_err());
        assert!(find_removed("Environment=\"ETCD_PROXY=off\"", 6).is_some());
    }
}
