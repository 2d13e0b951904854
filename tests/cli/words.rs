//! Help, messages and docs use the terms of docs/glossary.md. The words that STYLE.md has in backticks
//! under "Words to avoid" are refused.

use fancy_regex::Regex;
use std::fs;
use std::path::Path;

const ROOT: &str = env!("CARGO_MANIFEST_DIR");
const PLACES: &str = "src crates docs playbooks roles inventory.example README.md CONTRIBUTING.md ARCHITECTURE.md CHANGELOG.md STYLE.md lab/README.md \
    vagrant/README.md tests/vectors/help.snap tests/vectors/messages.snap";
/// What the program makes, and the libraries of the web page.
const EXEMPT: &[&str] = &["reference", "vendor"];

struct WordCheck {
    /// A word within a name or a path isn't prose: `certificate-authority-data`. The first group is the refused word.
    refused: Regex,
    /// Comments and characters come first, so that their quotes begin no string.
    rust_token: Regex,
}

impl WordCheck {
    fn new() -> Self {
        let style = fs::read_to_string(Path::new(ROOT).join("STYLE.md")).expect("a page");
        let mut sections = style.split("\n## ");
        let section = sections.find(|section| section.starts_with("Words to avoid"));
        let rows = section.expect("the section").lines();
        let replaced = rows.filter_map(|row| row.split('|').nth(2));
        let words = replaced.flat_map(|cell| cell.split('`').skip(1).step_by(2));
        let words: Vec<String> = words.map(|word| word.replace(' ', r"\s+")).collect();
        let refused = format!(
            r"(?i)certificate\s+authorit\w+|(?:^|[^\w{{./`-])({})(?:$|[^\w}}/`-])",
            words.join("|")
        );
        let rust_token = r##"(?s)//[^\n]*|'\\?.'|r#"(.*?)"#|\br"([^"]*)"|"((?:[^"\\]|\\.)*)""##;
        Self {
            refused: Regex::new(&refused).expect("a pattern"),
            rust_token: Regex::new(rust_token).expect("a pattern"),
        }
    }

    fn find_in_text<'a>(&self, text: &'a str) -> Vec<&'a str> {
        let matches = self
            .refused
            .captures_iter(text)
            .map(|one| one.expect("a match"));
        matches
            .filter_map(|one| Some(one.get(1)?.as_str()))
            .collect()
    }

    /// In strings of several words. A single word may be a key that is stored.
    fn find_in_rust<'a>(&self, source: &'a str) -> Vec<&'a str> {
        let code = source.split("#[cfg(test)]\nmod tests {").next();
        let tokens = self
            .rust_token
            .captures_iter(code.unwrap_or_default())
            .map(|token| token.expect("a match"));
        let strings =
            tokens.filter_map(|token| Some(token.iter().skip(1).flatten().next()?.as_str()));
        let sentences = strings.filter(|text| text.contains(' '));
        sentences.flat_map(|text| self.find_in_text(text)).collect()
    }

    fn find_below(&self, path: &Path, wrong: &mut Vec<String>) {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        if EXEMPT.contains(&&*name) || name.ends_with("tests.rs") || name == "tests" {
            return;
        }
        for entry in fs::read_dir(path).into_iter().flatten() {
            self.find_below(&entry.expect("an entry").path(), wrong);
        }
        let text = || fs::read_to_string(path).expect("readable");
        let words = match path.extension().and_then(|end| end.to_str()) {
            Some("rs") => self.find_in_rust(&text()).join(", "),
            Some("md" | "html" | "js" | "yml" | "snap") => self.find_in_text(&text()).join(", "),
            _ => return,
        };
        if !words.is_empty() {
            wrong.push(format!("{}: {words}", path.display()));
        }
    }
}

#[test]
fn texts_use_the_terms_of_the_glossary() {
    let (check, mut wrong) = (WordCheck::new(), Vec::new());
    for place in PLACES.split(' ').map(|place| Path::new(ROOT).join(place)) {
        assert!(place.exists(), "{}", place.display());
        check.find_below(&place, &mut wrong);
    }
    assert!(
        wrong.is_empty(),
        "see 'Words to avoid' in STYLE.md:\n{}",
        wrong.join("\n")
    );
}

#[test]
fn only_prose_is_refused() {
    let source = r#"// "it was told"
        let told = ('"', "certificate-authority-data: {told}", "a certificate authority", "sick");
        fail("it is made out to a member of etcd; the authority is Unwell");"#;
    let words = WordCheck::new().find_in_rust(source);
    assert_eq!(
        words,
        ["made out to", "member of etcd", "authority", "Unwell"]
    );
}
