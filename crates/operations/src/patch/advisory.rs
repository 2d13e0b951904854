//! Compares the findings of a vulnerability scanner with the packages installed on a host.

use super::oval;
use super::packages::is_plain;
use kopsrun_cluster::quote;
use kopsrun_facts::system_packages::HostPackages;
use kopsrun_step_engine::OperationError;
use serde::Deserialize;
use serde::Serialize;
use serde_json::Value;
use std::collections::BTreeMap;
use std::collections::BTreeSet;
use std::path::Path;

/// The maximum number of packages in one script, because an argument is limited to 128 KiB.
const AT_ONCE: usize = 400;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ScannerFinding {
    pub(super) id: String,
    /// The package and the version that has the fix, which is empty if there is no fix. `None` if
    /// the report names no package, as in a plain list of CVEs.
    pub(super) package: Option<(String, String)>,
}

/// The state of a CVE on a host, ordered from best to worst. Among several packages, the worst
/// counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FixState {
    NotInstalled,
    Fixed,
    /// The changelog of an installed package mentions the CVE.
    InChangelog,
    Unknown,
    NoFix,
    /// There is a fix, and the host doesn't have it.
    Open,
}

impl FixState {
    pub(super) fn words(self) -> &'static str {
        match self {
            Self::NotInstalled => "not installed",
            Self::Fixed => "fixed",
            Self::InChangelog => "mentioned in a changelog",
            Self::Unknown => "unknown",
            Self::NoFix => "without a fix",
            Self::Open => "OPEN",
        }
    }
}

pub(super) fn read(file: &Path) -> Result<Vec<ScannerFinding>, OperationError> {
    let text = std::fs::read_to_string(file).map_err(|error| error.to_string());
    text.and_then(|text| parse(&text)).map_err(|why| {
        OperationError::new(format!("{}: {why}", file.display()))
            .hint("--advisory takes the output of `trivy rootfs --format json /`, OVAL results, or one CVE ID per line")
    })
}

/// Parses OVAL results, Trivy's JSON report, or a list with one CVE ID per line.
fn parse(text: &str) -> Result<Vec<ScannerFinding>, String> {
    if text.trim_start().starts_with('<') {
        return oval::parse(text);
    }

    if !text.trim_start().starts_with('{') {
        let lines = text
            .lines()
            .map(str::trim)
            .zip(1..)
            .filter(|(line, _)| !line.is_empty() && !line.starts_with('#'));
        return lines
            .map(|(id, number)| {
                if id.starts_with("CVE-") && is_plain(id) {
                    Ok(ScannerFinding {
                        id: id.to_owned(),
                        package: None,
                    })
                } else {
                    Err(format!("line {number} is not a CVE ID"))
                }
            })
            .collect();
    }

    let report: Value = serde_json::from_str(text).map_err(|error| error.to_string())?;
    let mut findings = Vec::new();
    for result in report["Results"]
        .as_array()
        .ok_or("the JSON has no \"Results\" list")?
    {
        for found in result["Vulnerabilities"].as_array().into_iter().flatten() {
            let [id, name, fixed] = ["VulnerabilityID", "PkgName", "FixedVersion"]
                .map(|key| found[key].as_str().unwrap_or_default().to_owned());
            // apt and dnf don't know libraries that are built into programs.
            let is_package = result["Class"] == "os-pkgs"
                && !name.is_empty()
                && is_plain(&name)
                && is_plain(&fixed);
            findings.push(ScannerFinding {
                id,
                package: is_package.then_some((name, fixed)),
            });
        }
    }
    Ok(findings)
}

/// Returns the state of each finding on the host, by the finding's ID.
pub(super) async fn check(
    host: &HostPackages,
    findings: &[ScannerFinding],
) -> Result<BTreeMap<String, FixState>, OperationError> {
    let packages: BTreeSet<_> = findings
        .iter()
        .filter_map(|finding| finding.package.as_ref())
        .collect();
    let changelogs = if findings.iter().any(|finding| finding.package.is_none()) {
        host.call("changelogs").await?
    } else {
        String::new()
    };
    let changelogs: BTreeSet<&str> = changelogs.lines().collect();

    let mut answers = BTreeMap::new();
    let packages: Vec<_> = packages.into_iter().collect();
    for chunk in packages.chunks(AT_ONCE) {
        let words: String = chunk
            .iter()
            .map(|(name, fixed)| format!(" {} {}", quote(name), quote(fixed)))
            .collect();
        let output = host.call(&format!("compare{words}")).await?;
        answers.extend(chunk.iter().copied().zip(output.lines().map(str::to_owned)));
    }

    let mut states = BTreeMap::new();
    for finding in findings {
        let state = match finding
            .package
            .as_ref()
            .and_then(|package| answers.get(package))
            .map(String::as_str)
        {
            Some("absent") => FixState::NotInstalled,
            Some("fixed") => FixState::Fixed,
            Some("unfixed") => FixState::NoFix,
            Some("open") => FixState::Open,
            _ if changelogs.contains(finding.id.as_str()) => FixState::InChangelog,
            _ => FixState::Unknown,
        };
        let worst = states.entry(finding.id.clone()).or_insert(state);
        *worst = state.max(*worst);
    }
    Ok(states)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_a_scanner_writes_is_data() {
        let report = r#"{"Results": [{"Class": "os-pkgs", "Vulnerabilities": [{"VulnerabilityID": "CVE-1", "PkgName": "a", "FixedVersion": "1') os.exit("}]}]}"#;
        let oval = r#"<oval_results><definition id="a"><reference ref_id="CVE-1"/></definition><definition id="b"><reference ref_id="CVE-2"/></definition>
            <definition definition_id="a" result="true"/><definition definition_id="b" result="false"/></oval_results>"#;
        assert_eq!(parse(oval), parse("CVE-1"));
        assert_eq!(parse(report), parse("# a list\nCVE-1\n"));
        assert_eq!(
            parse("CVE-1\n\n<oval_results>"),
            Err("line 3 is not a CVE ID".to_owned())
        );
    }
}
