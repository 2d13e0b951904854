//! Parses the output of `oscap oval eval --results`.
//!
//! A definition names CVEs and tests. A package test names an object (the packages) and, if there
//! is a fix, a state (`evr` less than the fixed version).
//! <https://oval.mitre.org/language/version5.11/>

use super::advisory::ScannerFinding;
use super::packages::is_plain;
use quick_xml::events::{BytesStart, Event};
use std::collections::{BTreeMap, BTreeSet};

/// An OVAL definition, test, object, state or variable, with the data of its child elements.
#[derive(Default)]
struct OvalElement {
    cves: Vec<String>,
    /// The ids of the elements that this one refers to.
    refers_to: Vec<String>,
    is_package_test: bool,
    is_variable_test: bool,
    has_state: bool,
    names: Vec<String>,
    fixed_version: Option<String>,
}

#[derive(Default)]
struct OvalResults {
    elements: BTreeMap<String, OvalElement>,
    /// The result of each definition and test on the scanned machine, by id.
    results: BTreeMap<String, bool>,
}

/// Returns the CVEs of the definitions that are true, once for each package that made them true.
pub(super) fn parse(text: &str) -> Result<Vec<ScannerFinding>, String> {
    let oval = OvalResults::read(text).map_err(|error| error.to_string())?;
    if oval.results.is_empty() {
        return Err("the file has no OVAL results".to_owned());
    }

    let mut findings = Vec::new();
    for (_, definition) in oval.elements.iter().filter(|(id, _)| oval.is_true(id)) {
        let tests = definition.refers_to.iter().filter(|id| oval.is_true(id));
        let tests: Vec<_> = tests.filter_map(|id| oval.elements.get(id)).collect();
        let packages = tests.iter().flat_map(|test| oval.packages(test));
        let mut packages: BTreeSet<_> = packages.map(Some).collect();
        // Ubuntu tests the running kernel with a variable, so the packages alone don't decide the
        // CVE.
        if packages.is_empty() || tests.iter().any(|test| test.is_variable_test) {
            packages.insert(None);
        }
        for id in &definition.cves {
            findings.extend(packages.iter().map(|package| ScannerFinding {
                id: id.clone(),
                package: package.clone(),
            }));
        }
    }
    Ok(findings)
}

fn attribute(tag: &BytesStart<'_>, name: &str) -> Option<String> {
    Some(tag.try_get_attribute(name).ok()??.value.into_owned())
}

impl OvalResults {
    fn read(text: &str) -> Result<Self, quick_xml::Error> {
        let mut reader = quick_xml::Reader::from_str(text);
        let mut oval = Self::default();
        let mut id = String::new();
        let mut last = None;

        loop {
            match reader.read_event()? {
                Event::Start(tag) | Event::Empty(tag) => {
                    // The results come after all elements, and are not part of the last one.
                    if tag.local_name().as_ref() == "results" {
                        id.clear();
                    }
                    id = attribute(&tag, "id").unwrap_or(id);
                    oval.note_tag(&id, &tag);
                    last = Some(tag);
                }
                Event::Text(words) => {
                    let Some(tag) = last.take() else { continue };
                    let words = words.trim().to_owned();
                    let element = oval.elements.entry(id.clone()).or_default();
                    match (
                        tag.local_name().as_ref(),
                        attribute(&tag, "operation").as_deref(),
                    ) {
                        ("name" | "value", None | Some("equals")) if !words.is_empty() => {
                            element.names.push(words);
                        }
                        ("evr", Some("less than")) => element.fixed_version = Some(words),
                        _ => {}
                    }
                }
                Event::Eof => return Ok(oval),
                _ => {}
            }
        }
    }

    fn note_tag(&mut self, id: &str, tag: &BytesStart<'_>) {
        let result_id = attribute(tag, "definition_id").or_else(|| attribute(tag, "test_id"));
        self.results
            .extend(result_id.zip(attribute(tag, "result").map(|result| result == "true")));

        let element = self.elements.entry(id.to_owned()).or_default();
        element
            .cves
            .extend(attribute(tag, "ref_id").filter(|id| id.starts_with("CVE-")));
        let references = ["test_ref", "object_ref", "state_ref", "var_ref"];
        element
            .refers_to
            .extend(references.iter().filter_map(|name| attribute(tag, name)));
        element.is_variable_test |= tag.local_name().as_ref() == "variable_test";
        element.has_state |= attribute(tag, "state_ref").is_some();
        element.is_package_test |=
            matches!(tag.local_name().as_ref(), "dpkginfo_test" | "rpminfo_test");
    }

    fn is_true(&self, id: &str) -> bool {
        self.results.get(id) == Some(&true)
    }

    fn named_by<'a>(&'a self, element: &'a OvalElement) -> impl Iterator<Item = &'a OvalElement> {
        element
            .refers_to
            .iter()
            .filter_map(|id| self.elements.get(id))
    }

    /// Returns the packages of a test, each with its fixed version. The version is empty if every
    /// installed version is affected. A test with another state, of a signature or a release, has
    /// none.
    fn packages(&self, test: &OvalElement) -> Vec<(String, String)> {
        if !test.is_package_test {
            return Vec::new();
        }
        let fixed = self
            .named_by(test)
            .find_map(|state| state.fixed_version.clone());
        let Some(fixed) = fixed
            .or((!test.has_state).then(String::new))
            .filter(|fixed| is_plain(fixed))
        else {
            return Vec::new();
        };

        let objects = self
            .named_by(test)
            .flat_map(|object| self.named_by(object).chain([object]));
        let names = objects
            .flat_map(|object| &object.names)
            .filter(|name| is_plain(name));
        names.map(|name| (name.clone(), fixed.clone())).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn packages_and_their_fixes_are_found() {
        let text = include_str!("../../../../tests/vectors/oval-results.xml");
        let found = |text: &str| -> Vec<String> {
            let findings = parse(text).expect("results").into_iter();
            findings
                .map(|finding| format!("{} {:?}", finding.id, finding.package))
                .collect()
        };
        let expected = [
            r#"CVE-1 Some(("libssl3", "0:9.0-1"))"#,
            r#"CVE-2 Some(("gzip", ""))"#,
            r#"CVE-2 Some(("tar", ""))"#,
        ];
        assert_eq!(found(text), expected);
        assert_eq!(
            found(&text.replace("0:9.0-1", "1') os.exit("))[0],
            "CVE-1 None"
        );
    }
}
