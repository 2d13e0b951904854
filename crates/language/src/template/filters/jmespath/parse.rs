//! From the words of JMESPath to a tree, by binding powers.

use super::lex::{JmesToken, tokens};
use crate::value::Value;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum JmesComparison {
    Eq,
    Ne,
    Lt,
    Le,
    Gt,
    Ge,
}

/// An expression. Boxes hold what is evaluated on the value that stands before.
#[derive(Debug, Clone)]
pub enum JmesNode {
    Current,
    Field(String),
    Literal(Value),
    Index(i64),
    Slice([Option<i64>; 3]),
    /// The second on what the first finds.
    Then(Box<JmesNode>, Box<JmesNode>),
    /// The second on each item of a list.
    Each(Box<JmesNode>, Box<JmesNode>),
    /// The second on each value of an object.
    EachValue(Box<JmesNode>, Box<JmesNode>),
    /// The second on each item for which the condition holds.
    Filtered {
        base: Box<JmesNode>,
        each: Box<JmesNode>,
        condition: Box<JmesNode>,
    },
    Flat(Box<JmesNode>),
    List(Vec<JmesNode>),
    Object(Vec<(String, JmesNode)>),
    Or(Box<JmesNode>, Box<JmesNode>),
    And(Box<JmesNode>, Box<JmesNode>),
    Not(Box<JmesNode>),
    Compare(JmesComparison, Box<JmesNode>, Box<JmesNode>),
    Function(String, Vec<JmesNode>),
    /// `&expression`: what a function applies to each item.
    Reference(Box<JmesNode>),
}

/// Deepest nesting that is read.
const MAX_DEPTH: u32 = 100;
/// Below this power a projection ends.
const STOPS: u8 = 10;

/// The tree of an expression, or what is wrong with it.
pub fn expression(text: &str) -> Result<JmesNode, String> {
    let mut parser = JmesParser {
        tokens: tokens(text)?,
        at: 0,
        depth: 0,
    };
    let node = parser.expression(0)?;
    match parser.peek() {
        JmesToken::End => Ok(node),
        other => Err(format!("{} isn't expected there", other.describe_token())),
    }
}

struct JmesParser {
    tokens: Vec<JmesToken>,
    at: usize,
    depth: u32,
}

fn power(token: &JmesToken) -> u8 {
    let JmesToken::Sign(sign) = token else {
        return 0;
    };
    match *sign {
        "|" => 1,
        "||" => 2,
        "&&" => 3,
        "==" | "!=" | "<" | "<=" | ">" | ">=" => 5,
        "[]" => 9,
        "*" => 20,
        "[?" => 21,
        "." => 40,
        "{" => 50,
        "[" => 55,
        "(" => 60,
        _ => 0,
    }
}

impl JmesParser {
    fn peek(&self) -> JmesToken {
        self.ahead(0)
    }

    fn ahead(&self, count: usize) -> JmesToken {
        self.tokens
            .get(self.at + count)
            .cloned()
            .unwrap_or(JmesToken::End)
    }

    fn next(&mut self) -> JmesToken {
        let token = self.peek();
        self.at += 1;
        token
    }

    fn is_sign(&self, sign: &str) -> bool {
        matches!(self.peek(), JmesToken::Sign(found) if found == sign)
    }

    fn eat(&mut self, sign: &str) -> bool {
        let is = self.is_sign(sign);
        self.at += usize::from(is);
        is
    }

    fn expect(&mut self, sign: &str) -> Result<(), String> {
        if self.eat(sign) {
            return Ok(());
        }
        Err(match self.peek() {
            JmesToken::End => format!("'{sign}' is missing at the end"),
            other => format!(
                "found {} where '{sign}' is expected",
                other.describe_token()
            ),
        })
    }

    fn expression(&mut self, least: u8) -> Result<JmesNode, String> {
        self.depth += 1;
        if self.depth > MAX_DEPTH {
            return Err("too many levels of nesting".to_owned());
        }
        let mut left = self.prefix()?;
        while power(&self.peek()) > least {
            left = self.infix(left)?;
        }
        self.depth -= 1;
        Ok(left)
    }

    fn prefix(&mut self) -> Result<JmesNode, String> {
        let token = self.next();
        let sign = match token {
            JmesToken::Literal(value) => return Ok(JmesNode::Literal(value)),
            JmesToken::Name(name) if self.eat("(") => return self.function(name),
            JmesToken::Name(name) => return Ok(JmesNode::Field(name)),
            JmesToken::Quoted(_) if self.is_sign("(") => {
                return Err("a function name must not be quoted".to_owned());
            }
            JmesToken::Quoted(name) => return Ok(JmesNode::Field(name)),
            JmesToken::End => return Err("an expression is missing at the end".to_owned()),
            JmesToken::Number(number) => {
                return Err(format!(
                    "'{number}' isn't expected there; literals need backticks"
                ));
            }
            JmesToken::Sign(sign) => sign,
        };
        match sign {
            "*" => {
                let each = if self.is_sign("]") {
                    JmesNode::Current
                } else {
                    self.parse_projection(20)?
                };
                Ok(JmesNode::EachValue(
                    Box::new(JmesNode::Current),
                    Box::new(each),
                ))
            }
            "[?" => self.filter(JmesNode::Current),
            "{" => self.object(),
            "(" => {
                let inner = self.expression(0)?;
                self.expect(")")?;
                Ok(inner)
            }
            "!" => Ok(JmesNode::Not(Box::new(self.expression(45)?))),
            "[]" => self.parse_flatten(JmesNode::Current),
            "[" => self.bracket(),
            "&" => Ok(JmesNode::Reference(Box::new(self.expression(0)?))),
            "@" => Ok(JmesNode::Current),
            other => Err(format!("found '{other}' where an expression is expected")),
        }
    }

    fn infix(&mut self, left: JmesNode) -> Result<JmesNode, String> {
        let JmesToken::Sign(sign) = self.next() else {
            return Err("an operator is missing".to_owned());
        };
        let base = Box::new(left);
        Ok(match sign {
            "." if self.eat("*") => JmesNode::EachValue(base, Box::new(self.parse_projection(20)?)),
            "." => JmesNode::Then(base, Box::new(self.after_dot(40)?)),
            "|" => JmesNode::Then(base, Box::new(self.expression(1)?)),
            "||" => JmesNode::Or(base, Box::new(self.expression(2)?)),
            "&&" => JmesNode::And(base, Box::new(self.expression(3)?)),
            "[?" => return self.filter(*base),
            "[]" => return self.parse_flatten(*base),
            "[" => return self.parse_index(*base),
            other => {
                let comparison = match other {
                    "==" => JmesComparison::Eq,
                    "!=" => JmesComparison::Ne,
                    "<" => JmesComparison::Lt,
                    "<=" => JmesComparison::Le,
                    ">" => JmesComparison::Gt,
                    ">=" => JmesComparison::Ge,
                    _ => return Err(format!("'{other}' isn't expected there")),
                };
                JmesNode::Compare(comparison, base, Box::new(self.expression(5)?))
            }
        })
    }

    fn parse_flatten(&mut self, base: JmesNode) -> Result<JmesNode, String> {
        let each = self.parse_projection(9)?;
        Ok(JmesNode::Each(
            Box::new(JmesNode::Flat(Box::new(base))),
            Box::new(each),
        ))
    }

    fn filter(&mut self, base: JmesNode) -> Result<JmesNode, String> {
        let condition = Box::new(self.expression(0)?);
        self.expect("]")?;
        let each = if self.is_sign("[]") {
            JmesNode::Current
        } else {
            self.parse_projection(21)?
        };
        Ok(JmesNode::Filtered {
            base: Box::new(base),
            each: Box::new(each),
            condition,
        })
    }

    /// After `[` at the beginning of an expression.
    fn bracket(&mut self) -> Result<JmesNode, String> {
        match self.peek() {
            JmesToken::Number(_) | JmesToken::Sign(":") => {
                let index = self.index()?;
                self.project_slice(JmesNode::Current, index)
            }
            JmesToken::Sign("*") if self.ahead(1) == JmesToken::Sign("]") => {
                self.at += 2;
                let each = self.parse_projection(20)?;
                Ok(JmesNode::Each(Box::new(JmesNode::Current), Box::new(each)))
            }
            _ => self.list(),
        }
    }

    /// After `[` behind an expression.
    fn parse_index(&mut self, base: JmesNode) -> Result<JmesNode, String> {
        if matches!(self.peek(), JmesToken::Number(_) | JmesToken::Sign(":")) {
            let index = self.index()?;
            return self.project_slice(base, index);
        }
        self.expect("*")?;
        self.expect("]")?;
        let each = self.parse_projection(20)?;
        Ok(JmesNode::Each(Box::new(base), Box::new(each)))
    }

    fn project_slice(&mut self, base: JmesNode, index: JmesNode) -> Result<JmesNode, String> {
        let slice = matches!(index, JmesNode::Slice(_));
        let found = JmesNode::Then(Box::new(base), Box::new(index));
        if !slice {
            return Ok(found);
        }
        let each = self.parse_projection(20)?;
        Ok(JmesNode::Each(Box::new(found), Box::new(each)))
    }

    /// `3]` or `1:2:3]`.
    fn index(&mut self) -> Result<JmesNode, String> {
        let mut parts = [None; 3];
        let mut part = 0;
        loop {
            match self.next() {
                JmesToken::Number(number) => parts[part] = Some(number),
                JmesToken::Sign(":") if part < 2 => part += 1,
                JmesToken::Sign("]") => break,
                JmesToken::End => return Err("']' is missing at the end".to_owned()),
                other => {
                    return Err(format!(
                        "{} isn't expected in an index",
                        other.describe_token()
                    ));
                }
            }
        }
        match (part, parts[0]) {
            (0, Some(index)) => Ok(JmesNode::Index(index)),
            _ if parts[2] == Some(0) => Err("a slice has the step 0".to_owned()),
            _ => Ok(JmesNode::Slice(parts)),
        }
    }

    /// What is done with each item of a projection.
    fn parse_projection(&mut self, least: u8) -> Result<JmesNode, String> {
        let next = self.peek();
        if power(&next) < STOPS {
            return Ok(JmesNode::Current);
        }
        match next {
            JmesToken::Sign("[" | "[?") => self.expression(least),
            JmesToken::Sign(".") => {
                self.at += 1;
                self.after_dot(least)
            }
            other => Err(format!("{} isn't expected there", other.describe_token())),
        }
    }

    fn after_dot(&mut self, least: u8) -> Result<JmesNode, String> {
        match self.peek() {
            JmesToken::Name(_) | JmesToken::Quoted(_) | JmesToken::Sign("*") => {
                self.expression(least)
            }
            JmesToken::Sign("[") => {
                self.at += 1;
                self.list()
            }
            JmesToken::Sign("{") => {
                self.at += 1;
                self.object()
            }
            JmesToken::End => Err("a name is missing after '.'".to_owned()),
            other => Err(format!(
                "{} isn't expected after '.'",
                other.describe_token()
            )),
        }
    }

    fn list(&mut self) -> Result<JmesNode, String> {
        let mut items = vec![self.expression(0)?];
        while self.eat(",") {
            items.push(self.expression(0)?);
        }
        self.expect("]")?;
        Ok(JmesNode::List(items))
    }

    fn object(&mut self) -> Result<JmesNode, String> {
        let mut entries = Vec::new();
        loop {
            let name = match self.next() {
                JmesToken::Name(name) | JmesToken::Quoted(name) => name,
                other => {
                    return Err(format!(
                        "found {} where a name is expected",
                        other.describe_token()
                    ));
                }
            };
            self.expect(":")?;
            entries.push((name, self.expression(0)?));
            if !self.eat(",") {
                break;
            }
        }
        self.expect("}")?;
        Ok(JmesNode::Object(entries))
    }

    fn function(&mut self, name: String) -> Result<JmesNode, String> {
        let mut args = Vec::new();
        while !self.is_sign(")") {
            args.push(self.expression(0)?);
            if !self.eat(",") {
                break;
            }
        }
        self.expect(")")?;
        Ok(JmesNode::Function(name, args))
    }
}
