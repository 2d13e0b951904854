//! What a template says, as a tree that owns its text and knows its places.

use crate::value::Value;
use std::sync::Arc;

/// Line and column in the template's text, from 1.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TemplateSpan {
    pub line: u32,
    pub column: u32,
}

pub type TemplateName = Arc<str>;

#[derive(Debug)]
pub struct Expr {
    pub span: TemplateSpan,
    pub kind: ExprKind,
}

#[derive(Debug)]
pub enum ExprKind {
    Const(Value),
    Name(TemplateName),
    List(Vec<Expr>),
    Tuple(Vec<Expr>),
    Dict(Vec<(Expr, Expr)>),
    /// `value.name`
    Attr(Box<Expr>, TemplateName),
    /// `value[key]`, and `value.0`
    Item(Box<Expr>, Box<Expr>),
    /// `value[start:stop:step]`
    Slice(Box<Expr>, [Option<Box<Expr>>; 3]),
    Call(Box<Expr>, Arguments),
    /// The value is missing in the filters of blocks, which work on the block's text.
    Filter(Option<Box<Expr>>, TemplateName, Arguments),
    Test(Box<Expr>, TemplateName, Arguments),
    Not(Box<Expr>),
    Negative(Box<Expr>),
    Positive(Box<Expr>),
    Arithmetic(Arithmetic, Box<Expr>, Box<Expr>),
    Compare(Box<Expr>, Vec<(Comparison, Expr)>),
    And(Box<Expr>, Box<Expr>),
    Or(Box<Expr>, Box<Expr>),
    /// `a ~ b ~ c`
    Concat(Vec<Expr>),
    If {
        test: Box<Expr>,
        then: Box<Expr>,
        otherwise: Option<Box<Expr>>,
    },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Arithmetic {
    Add,
    Sub,
    Mul,
    Div,
    FloorDiv,
    Rem,
    Pow,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Comparison {
    Eq,
    Ne,
    Lt,
    Le,
    Gt,
    Ge,
    In,
    NotIn,
}

/// Arguments as they are written in a call.
#[derive(Debug, Default)]
pub struct Arguments {
    pub positional: Vec<Expr>,
    pub named: Vec<(TemplateName, Expr)>,
    pub star: Option<Box<Expr>>,
    pub star_star: Option<Box<Expr>>,
}

/// What is assigned to: a name, an attribute of a namespace, or several of them.
#[derive(Debug)]
pub enum AssignTarget {
    Name(TemplateName),
    Namespace(TemplateName, TemplateName),
    Many(Vec<AssignTarget>),
}

pub type StatementBody = Vec<Stmt>;

#[derive(Debug)]
pub enum Stmt {
    Text(Arc<str>),
    Print(Expr),
    For(Arc<For>),
    If {
        branches: Vec<(Expr, StatementBody)>,
        otherwise: StatementBody,
    },
    Set(AssignTarget, Expr),
    SetBlock {
        target: AssignTarget,
        filter: Option<Expr>,
        body: StatementBody,
    },
    With(Vec<(AssignTarget, Expr)>, StatementBody),
    Macro(Arc<Macro>),
    CallBlock {
        call: Expr,
        caller: Arc<Macro>,
    },
    FilterBlock(Expr, StatementBody),
    Include {
        name: Expr,
        ignore_missing: bool,
        with_context: bool,
    },
    Import {
        name: Expr,
        target: TemplateName,
        with_context: bool,
    },
    FromImport {
        name: Expr,
        names: Vec<(TemplateName, TemplateName)>,
        with_context: bool,
    },
    Extends(Expr),
    Block(Arc<TemplateBlock>),
    Do(Expr),
    Break(TemplateSpan),
    Continue(TemplateSpan),
}

#[derive(Debug)]
pub struct For {
    pub target: AssignTarget,
    pub iter: Expr,
    pub filter: Option<Expr>,
    pub recursive: bool,
    pub body: StatementBody,
    pub otherwise: StatementBody,
}

#[derive(Debug)]
pub struct Macro {
    pub name: TemplateName,
    pub params: Vec<TemplateName>,
    /// Of the last parameters.
    pub defaults: Vec<Expr>,
    pub body: StatementBody,
    /// Which of the names that catch more arguments the body uses.
    pub varargs: bool,
    pub kwargs: bool,
    pub caller: bool,
}

#[derive(Debug)]
pub struct TemplateBlock {
    pub name: TemplateName,
    pub scoped: bool,
    pub required: bool,
    pub body: StatementBody,
}

/// A template, parsed.
#[derive(Debug)]
pub struct Template {
    pub body: StatementBody,
    /// It calls methods that change lists or dictionaries, or other templates that may: variables are copied for it.
    pub changes_values: bool,
    /// The name in `{{ name }}`, when that is all there is.
    pub single: Option<TemplateName>,
}
