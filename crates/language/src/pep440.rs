//! Versions of Python packages: <https://packaging.python.org/en/latest/specifications/version-specifiers/>.

use fancy_regex::Regex;
use num_bigint::BigUint;
use std::sync::LazyLock;

static VERSION: LazyLock<Regex> = LazyLock::new(|| {
    let parts = [
        r"\Av?(?:(?<epoch>[0-9]+)!)?(?<release>[0-9]+(?:\.[0-9]+)*)",
        r"(?:[-_.]?(?<phase>alpha|a|beta|b|preview|pre|c|rc)[-_.]?(?<pre>[0-9]*))?",
        r"(?:-(?<short_post>[0-9]+)|[-_.]?(?:post|rev|r)[-_.]?(?<post>[0-9]*))?",
        r"(?:[-_.]?dev[-_.]?(?<dev>[0-9]*))?",
        r"(?:\+(?<local>[a-z0-9]+(?:[-_.][a-z0-9]+)*))?\z",
    ];
    Regex::new(&parts.concat()).expect("the pattern is valid")
});

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum ReleasePhase {
    /// `1.0.dev1` comes before `1.0a1`.
    Development,
    Alpha,
    Beta,
    Candidate,
    Final,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum LocalSegment {
    Word(String),
    Number(BigUint),
}

/// A version. Its fields stand in the order in which they count.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Pep440Version {
    epoch: BigUint,
    /// Without zeros at its end.
    release: Vec<BigUint>,
    pre: (ReleasePhase, BigUint),
    post: Option<BigUint>,
    no_dev: bool,
    dev: Option<BigUint>,
    local: Vec<LocalSegment>,
}

impl Pep440Version {
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let text = text.trim().to_ascii_lowercase();
        let found = VERSION.captures(text.as_str()).ok()??;
        let part = |name: &str| found.name(name).map(|part| part.as_str());
        // A number that is left out is 0.
        let number = |digits: &str| digits.parse::<BigUint>().unwrap_or_default();
        let mut release: Vec<BigUint> = part("release")?.split('.').map(number).collect();
        while release.last() == Some(&BigUint::ZERO) {
            release.pop();
        }
        let post = part("post").or(part("short_post")).map(number);
        let dev = part("dev").map(number);
        let phase = match part("phase") {
            Some("a" | "alpha") => ReleasePhase::Alpha,
            Some("b" | "beta") => ReleasePhase::Beta,
            Some(_) => ReleasePhase::Candidate,
            None if post.is_none() && dev.is_some() => ReleasePhase::Development,
            None => ReleasePhase::Final,
        };
        let local = part("local").into_iter();
        let local = local.flat_map(|local| local.split(['-', '_', '.']));
        let local = local.map(|segment| match segment.parse() {
            Ok(number) => LocalSegment::Number(number),
            Err(_) => LocalSegment::Word(segment.to_owned()),
        });
        Some(Self {
            epoch: number(part("epoch").unwrap_or_default()),
            release,
            pre: (phase, number(part("pre").unwrap_or_default())),
            post,
            no_dev: dev.is_none(),
            dev,
            local: local.collect(),
        })
    }
}
