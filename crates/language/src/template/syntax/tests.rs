use super::*;

fn fails(text: &str) -> String {
    match template(text, &SyntaxOptions::default()) {
        Ok(_) => panic!("{text} parses"),
        Err(error) => format!("{error} at {:?}", error.span),
    }
}

#[test]
fn mistakes_are_found_with_their_place() {
    assert_eq!(
        fails("{{ a + }}"),
        "unexpected the end of the print tag, expected an expression at Some((1, 8))"
    );
    assert_eq!(
        fails("x\n{{ [1, 2 }}"),
        "unexpected '}', expected ']' at Some((2, 10))"
    );
    assert_eq!(
        fails("{% for x in y %}"),
        "the template ends where `endfor` or `else` is expected at Some((1, 17))"
    );
    assert_eq!(
        fails("{% endif %}"),
        "'endif' has no matching opening tag at Some((1, 4))"
    );
    assert_eq!(fails("{{ 'abc }}"), "this ' isn't closed at Some((1, 4))");
    assert_eq!(fails("{# abc"), "this comment isn't closed at Some((1, 1))");
    assert_eq!(
        fails("{{ a ? b }}"),
        "the character '?' has no meaning here at Some((1, 6))"
    );
}

#[test]
fn a_text_is_parsed_once() {
    let one = template("{{ once }}", &SyntaxOptions::default()).unwrap();
    let other = template("{{ once }}", &SyntaxOptions::default()).unwrap();
    assert!(Arc::ptr_eq(&one, &other));
    let file = template("{{ once }}", &SyntaxOptions::file()).unwrap();
    assert!(!Arc::ptr_eq(&one, &file));
}

#[test]
fn nesting_has_a_bound() {
    let close = |opening: &str| match opening.chars().find(|c| "{[(".contains(*c)) {
        Some('{') => "}",
        Some('[') => "]",
        Some(_) => ")",
        None => "",
    };
    let deep = format!("{{{{ {}1{} }}}}", "(".repeat(5000), ")".repeat(5000));
    assert!(fails(&deep).starts_with("this expression is nested too deeply"));
    for opening in ["{", "{1:", "[", "a(", "a[", "a|b(c=", "a is b(", "not "] {
        let deep = format!("{}{{{{ {}", "{% if a %}".repeat(39), opening.repeat(1000));
        let why = fails(&format!("{deep}{} }}}}", close(opening).repeat(1000)));
        assert!(why.starts_with("this expression is nested too"), "{why}");
    }
    let minus = format!("{{{{ {}1 }}}}", "-".repeat(5000));
    assert!(fails(&minus).starts_with("this expression is nested too deeply"));
    let blocks = "{% if a %}".repeat(101);
    assert!(fails(&blocks).starts_with("this template is nested too deeply"));
}

/// Hostile playbook 1 of 21 December 2026: what was parsed couldn't even be thrown away.
#[test]
fn what_follows_one_another_has_a_bound() {
    for link in ["-1", "|int", ".a", "[0]", "()", " or 1", " and 1", " if 1"] {
        let long = format!("{{{{ a{} }}}}", link.repeat(5000));
        assert!(fails(&long).starts_with("this expression has too many parts"));
        let some = format!("{{{{ a{} }}}}", link.repeat(900));
        assert!(template(&some, &SyntaxOptions::default()).is_ok(), "{link}");
    }
    let inside = format!("{}a{}", "(".repeat(50), "|int|int|int)".repeat(50));
    assert!(template(&format!("{{{{ {inside} }}}}"), &SyntaxOptions::default()).is_ok());
    // Each statement begins anew.
    let many = "{% if a.b|int > 1 %}{% filter upper %}{{ a.b.c }}{% endfilter %}{% endif %}{% for a in b.c.d %}{% endfor %}".repeat(300);
    assert!(template(&many, &SyntaxOptions::default()).is_ok());
}

proptest::proptest! {
    #[test]
    fn no_text_breaks_the_parser(text in "([{}%# |().,'\"a1=\\[\\]\n-]|if|for|in|endif|set){0,40}") {
        let _parsed = template(&text, &SyntaxOptions::default());
        let _parsed = expression(&text);
    }
}
