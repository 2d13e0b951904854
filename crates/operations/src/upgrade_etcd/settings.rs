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

/// Flags that 3.5 no longer has.
const GONE_IN_3_5: [&str; 4] = [
    "debug",
    "log-output",
    "log-package-levels",
    "experimental-backend-bbolt-freelist-type",
];

/// Values that a minor version refuses, although it keeps their flag. Each is the default before it.
const REFUSED_VALUES: [(u32, &str, &str); 2] =
    [(5, "logger", "capnslog"), (6, "v2-deprecation", "not-yet")];

pub(super) fn is_removed(flag: &str, minor: u32) -> bool {
    let in_3_6 = matches!(flag, "enable-v2" | "experimental-enable-v2v3" | "proxy")
        || flag.starts_with("proxy-");
    let in_3_7 =
        flag.starts_with("experimental-") || matches!(flag, "discovery" | "discovery-proxy");
    minor >= 5 && GONE_IN_3_5.contains(&flag) || minor >= 6 && in_3_6 || minor >= 7 && in_3_7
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
    let lines = text.lines();
    let lines = lines.filter(|line| !line.trim_start().starts_with('#'));
    let words: Vec<&str> = lines
        .flat_map(|line| line.split([' ', '\t', '=']))
        .collect();
    words.iter().enumerate().find_map(|(at, word)| {
        let (flag, _) = read_setting(word)?;
        let value = words
            .get(at + 1)
            .map_or("", |next| next.trim_matches(['"', '\'']));
        if is_refused(&flag, value, minor) {
            return Some(format!("{flag}={value}"));
        }
        is_removed(&flag, minor).then_some(flag)
    })
}

fn is_refused(flag: &str, value: &str, minor: u32) -> bool {
    let mut refused = REFUSED_VALUES.iter();
    refused.any(|one| minor >= one.0 && (flag, value) == (one.1, one.2))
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
        if let Some((flag, value)) = read_setting(line)
            && is_refused(&flag, value, minor)
        {
            changes.push(format!("{flag}={value} is removed"));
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
        } else if flag == "log-output" {
            lines.push(like(line, "log-outputs", value));
            changes.push("log-output becomes log-outputs".to_owned());
        } else if flag == "debug" && !is_off {
            lines.push(like(line, "log-level", "debug"));
            changes.push("debug becomes log-level=debug".to_owned());
        } else if GONE_IN_3_5.contains(&flag.as_str()) {
            changes.push(format!("{flag} is removed"));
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
    fn the_log_flags_of_3_4_are_translated() {
        let old = "  - --debug\n  - --log-output=stderr\n  - --log-package-levels=a=INFO\n  - --logger=capnslog\n  - --experimental-backend-bbolt-freelist-type=map\n";
        let text = |minor| translate(old, minor).map(|(text, _)| text);
        assert_eq!(text(4).as_deref(), Ok(old));
        let new = "  - --log-level=debug\n  - --log-outputs=stderr\n";
        assert_eq!(text(5).as_deref(), Ok(new));

        let find = |logger| find_removed(&format!("ExecStart=/bin/etcd --logger={logger} \\"), 5);
        assert_eq!(find("capnslog").as_deref(), Some("logger=capnslog"));
        assert_eq!(find("zap"), None);
    }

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
