//! Walks the tree of a template and prints it.

pub mod args;
mod call;
mod expr;
mod format;
mod include;
pub mod json;
pub mod literal;
mod methods;
pub mod objects;
pub mod output;
pub mod recursion_limit;
mod scope;

pub use args::CallArgs;
pub use expr::compare_values;
pub use format::percent;
pub use literal::parse as parse_literal;
pub use methods::call as call_method;
pub use methods::{capitalize, lines, pairs, parts, sort};

use super::templar::RenderTrail;
use super::{Templar, TemplateError};
use crate::template::syntax::ast::{
    AssignTarget, Expr, ExprKind, For, Macro, StatementBody, Stmt, Template, TemplateBlock,
    TemplateName, TemplateSpan,
};
use crate::value::{Value, ValueError};
use args::truth;
use indexmap::IndexMap;
use objects::{BlockCall, JinjaNamespace, LoopState, LoopValue, MacroValue};
use output::{TemplateOutput, error_at};
use scope::BlockScope;
use std::collections::HashMap;
use std::sync::{Arc, Mutex};

pub type EvalResult<T = Value> = Result<T, TemplateError>;

/// How a body ended.
#[derive(PartialEq, Eq)]
enum ControlFlow {
    Next,
    Break,
    Continue,
}

/// The state of rendering one template.
pub struct TemplateInterpreter<'a> {
    pub templar: &'a Templar,
    pub trail: &'a mut RenderTrail,
    /// Captured text becomes a value when it reads as one: in YAML, not in files.
    convert: bool,
    template: Arc<Template>,
    frame: Arc<BlockScope>,
    /// The frame in which the template itself began.
    base: Arc<BlockScope>,
    out: TemplateOutput,
    /// A variable was used that holds text from elsewhere.
    tainted: bool,
    /// Variables that were copied because the template may change them.
    copies: HashMap<TemplateName, Value>,
    /// Blocks of templates that extend others, nearest first.
    blocks: IndexMap<TemplateName, Vec<Arc<TemplateBlock>>>,
    /// Frames that hold macros, which hold the frame.
    knots: Vec<Arc<BlockScope>>,
    /// Templates that are being included, for cycles.
    including: Vec<std::path::PathBuf>,
}

impl<'a> TemplateInterpreter<'a> {
    pub fn new(
        templar: &'a Templar,
        trail: &'a mut RenderTrail,
        template: &Arc<Template>,
        convert: bool,
    ) -> Self {
        let base = BlockScope::root();
        Self {
            templar,
            trail,
            convert,
            template: Arc::clone(template),
            frame: Arc::clone(&base),
            base,
            out: TemplateOutput::default(),
            tainted: false,
            copies: HashMap::new(),
            blocks: IndexMap::new(),
            knots: Vec::new(),
            including: Vec::new(),
        }
    }

    /// Renders the template to the value that Ansible makes of it.
    pub fn run(mut self) -> EvalResult {
        let result = self.root();
        let printed = result.map(|()| {
            let out = std::mem::take(&mut self.out);
            if self.convert && self.templar.settings().is_219() {
                out.into_exact(self.tainted)
            } else if self.convert && self.templar.settings().native {
                out.into_native(self.tainted)
            } else if self.convert {
                out.into_value(self.tainted)
            } else {
                let mut text = out.into_text();
                text.trusted &= !self.tainted;
                Value::Str(text)
            }
        });
        self.break_cycles();
        printed
    }

    /// The value of the one expression of the template, as it is.
    pub fn value(mut self) -> EvalResult {
        let template = Arc::clone(&self.template);
        let result = match template.body.first() {
            Some(Stmt::Print(expr)) => self.eval(expr),
            _ => Ok(Value::from("")),
        };
        let plain = matches!(
            template.body.first(),
            Some(Stmt::Print(Expr {
                kind: ExprKind::Name(_) | ExprKind::Attr(..) | ExprKind::Item(..),
                ..
            }))
        );
        let result = result.map(|value| {
            if self.tainted && !plain {
                value.to_untrusted()
            } else {
                value
            }
        });
        self.break_cycles();
        result
    }

    /// What follows from text that came from elsewhere is such text, too.
    pub fn taint(&mut self) {
        self.tainted = true;
    }

    /// What a filter, a function or a method is about to work on.
    pub fn note_input_trust(&mut self, value: Option<&Value>, args: &CallArgs) {
        self.tainted =
            self.tainted || value.is_some_and(Value::holds_untrusted) || args.holds_untrusted();
    }

    /// What it has made is as far to be trusted as what it was given: none of them decides that itself.
    pub fn with_input_trust(&self, made: Value) -> Value {
        match &made {
            Value::Str(text) if self.tainted && text.trusted => made.to_untrusted(),
            // What containers hold is marked when they leave the template: they may be shared, and changed by it.
            _ if self.tainted => made,
            _ => output::inherit_trust(made, false),
        }
    }

    /// A variable by a name that is only known now.
    pub fn lookup_variable(&mut self, name: &str) -> EvalResult<Option<Value>> {
        let name: TemplateName = name.into();
        if let Some(value) = self.frame.get(&name) {
            return Ok(Some(value));
        }
        Ok(self.variable(&name)?.map(|slot| slot.value))
    }

    /// Renders another template with the same variables and some more.
    pub fn render_other(
        &mut self,
        vars: &IndexMap<String, Value>,
        template: &Arc<Template>,
        text: &str,
        convert: bool,
    ) -> EvalResult {
        let templar;
        let templar = if vars.is_empty() {
            self.templar
        } else {
            templar = self.templar.with_locals(vars.clone());
            &templar
        };
        let printed = recursion_limit::with_stack_guard(|| {
            TemplateInterpreter::new(templar, self.trail, template, convert).run()
        });
        match printed {
            Err(error) if templar.keeps_template(&error, self.trail) => Ok(Value::from(text)),
            printed => Ok(super::templar::as_long(text, printed?)),
        }
    }

    /// Values whose text is rendered when it holds templates; tuples in them become lists.
    pub fn render_values(&mut self, values: Vec<Value>) -> EvalResult<Vec<Value>> {
        let templar = self.templar;
        let rendered = values.into_iter().map(|value| {
            let new =
                recursion_limit::with_stack_guard(|| templar.render_value(&value, self.trail))?;
            Ok(new.unwrap_or(value))
        });
        rendered.collect()
    }

    fn break_cycles(&mut self) {
        for frame in self.knots.drain(..) {
            frame.clear();
        }
    }

    /// The whole template; one that extends another ends there.
    fn root(&mut self) -> EvalResult<()> {
        let template = Arc::clone(&self.template);
        self.body(&template.body)?;
        Ok(())
    }

    fn body(&mut self, body: &StatementBody) -> EvalResult<ControlFlow> {
        for statement in body {
            let flow = self.statement(statement)?;
            if flow != ControlFlow::Next {
                return Ok(flow);
            }
        }
        Ok(ControlFlow::Next)
    }

    fn statement(&mut self, statement: &Stmt) -> EvalResult<ControlFlow> {
        match statement {
            Stmt::Text(text) => self.out.text(text),
            Stmt::Print(expr) => self.print(expr)?,
            Stmt::If {
                branches,
                otherwise,
            } => return self.branch(branches, otherwise),
            Stmt::For(definition) => {
                let items = self.eval(&definition.iter)?;
                self.for_loop(definition, &items, 0)?;
            }
            Stmt::Set(target, value) => {
                let value = self.eval(value)?;
                self.assign(target, value, expr_span(statement))?;
            }
            Stmt::SetBlock {
                target,
                filter,
                body,
            } => self.set_block(target, filter.as_ref(), body)?,
            Stmt::With(assignments, body) => return self.eval_with_block(assignments, body),
            Stmt::Macro(definition) => {
                let value = self.macro_value(definition);
                self.frame.set(&definition.name, value);
            }
            Stmt::CallBlock { call, caller } => self.call_block(call, caller)?,
            Stmt::FilterBlock(filter, body) => self.filter_block(filter, body)?,
            Stmt::Do(expr) => {
                self.eval(expr)?;
            }
            Stmt::Break(_) => return Ok(ControlFlow::Break),
            Stmt::Continue(_) => return Ok(ControlFlow::Continue),
            other => return self.other_template(other),
        }
        Ok(ControlFlow::Next)
    }

    /// Values are printed as Ansible's native mode prints them.
    fn is_native(&self) -> bool {
        self.templar.settings().native
    }

    fn print(&mut self, expr: &Expr) -> EvalResult<()> {
        let value = match self.eval(expr)? {
            Value::None if self.templar.settings().is_219() => return Ok(()),
            value if self.templar.settings().is_219() && Templar::is_omit(&value) => {
                self.out.omit(value);
                return Ok(());
            }
            value if self.templar.settings().is_219() => super::core_219::finalize(&value),
            value => value,
        };
        let native = self.is_native();
        self.out
            .value(value, native)
            .map_err(|mistake| error_at(mistake, expr.span))
    }

    fn branch(
        &mut self,
        branches: &[(Expr, StatementBody)],
        otherwise: &StatementBody,
    ) -> EvalResult<ControlFlow> {
        for (test, body) in branches {
            if self.test(test)? {
                return self.body(body);
            }
        }
        self.body(otherwise)
    }

    /// The truth of an expression.
    fn test(&mut self, expr: &Expr) -> EvalResult<bool> {
        let value = self.eval(expr)?;
        truth(&value).map_err(|mistake| error_at(mistake, expr.span))
    }

    /// Runs something in a frame of its own.
    fn in_frame<T>(&mut self, frame: Arc<BlockScope>, run: impl FnOnce(&mut Self) -> T) -> T {
        let outer = std::mem::replace(&mut self.frame, frame);
        let result = run(self);
        self.frame = outer;
        result
    }

    /// Runs something and returns what it printed, as Ansible's concat makes it.
    fn capture(&mut self, run: impl FnOnce(&mut Self) -> EvalResult<()>) -> EvalResult {
        let outer = std::mem::take(&mut self.out);
        let result = run(self);
        let out = std::mem::replace(&mut self.out, outer);
        result?;
        Ok(if self.templar.settings().is_219() {
            out.into_exact(false)
        } else if self.convert && self.templar.settings().native {
            out.into_native(false)
        } else if self.convert {
            out.into_value(false)
        } else {
            Value::Str(out.into_text())
        })
    }

    /// One run of a `for`; `depth` counts from 0 for recursive ones.
    pub fn for_loop(&mut self, definition: &Arc<For>, items: &Value, depth: i64) -> EvalResult<()> {
        let span = definition.iter.span;
        let mut items = items.iterate().map_err(|mistake| error_at(mistake, span))?;
        let outer = Arc::clone(&self.frame);
        if let Some(filter) = &definition.filter {
            let mut kept = Vec::new();
            for item in items {
                let frame = BlockScope::child_of(&outer);
                let holds = self.in_frame(frame, |interp| {
                    interp.assign(&definition.target, item.clone(), span)?;
                    interp.test(filter)
                })?;
                if holds {
                    kept.push(item);
                }
            }
            items = kept;
        }
        if items.is_empty() {
            let frame = BlockScope::child_of(&outer);
            self.in_frame(frame, |interp| interp.body(&definition.otherwise))?;
            return Ok(());
        }
        let state = Arc::new(LoopValue {
            definition: Arc::clone(definition),
            frame: Arc::clone(&outer),
            template: Arc::clone(&self.template),
            items,
            depth,
            state: Mutex::new(LoopState::default()),
        });
        self.iterations(&state, &outer, span)
    }

    fn iterations(
        &mut self,
        state: &Arc<LoopValue>,
        outer: &Arc<BlockScope>,
        span: TemplateSpan,
    ) -> EvalResult<()> {
        let name: TemplateName = "loop".into();
        let stop = &self.templar.settings().stop;
        for (index, item) in state.items.iter().enumerate() {
            if stop.is_cancelled() {
                return Err(TemplateError::new("interrupted"));
            }
            state.state().index = index;
            let frame = BlockScope::child_of(outer);
            let flow = self.in_frame(frame, |interp| {
                interp.assign(&state.definition.target, item.clone(), span)?;
                let object: Arc<dyn crate::value::DynamicObject> = state.clone();
                interp.frame.set(&name, Value::Object(object));
                interp.body(&state.definition.body)
            })?;
            if flow == ControlFlow::Break {
                break;
            }
        }
        Ok(())
    }

    fn assign(
        &mut self,
        target: &AssignTarget,
        value: Value,
        span: TemplateSpan,
    ) -> EvalResult<()> {
        match target {
            AssignTarget::Name(name) => self.frame.set(name, value),
            AssignTarget::Namespace(name, attribute) => {
                let object = self.frame.get(name);
                let Some(namespace) = object
                    .as_ref()
                    .and_then(objects::downcast::<JinjaNamespace>)
                else {
                    let mistake = ValueError::new(format!(
                        "cannot assign to {name}.{attribute}: {name} isn't a namespace object"
                    ));
                    return Err(error_at(mistake, span));
                };
                namespace.set(attribute, value);
            }
            AssignTarget::Many(targets) => {
                let items = value.iterate().map_err(|mistake| error_at(mistake, span))?;
                if items.len() != targets.len() {
                    let mistake = if items.len() > targets.len() {
                        format!("too many values to unpack (expected {})", targets.len())
                    } else {
                        format!(
                            "not enough values to unpack (expected {}, got {})",
                            targets.len(),
                            items.len()
                        )
                    };
                    return Err(error_at(ValueError::new(mistake), span));
                }
                for (target, item) in targets.iter().zip(items) {
                    self.assign(target, item, span)?;
                }
            }
        }
        Ok(())
    }

    fn set_block(
        &mut self,
        target: &AssignTarget,
        filter: Option<&Expr>,
        body: &StatementBody,
    ) -> EvalResult<()> {
        let frame = BlockScope::child_of(&self.frame);
        let captured =
            self.capture(|interp| interp.in_frame(frame, |interp| interp.body(body).map(|_| ())))?;
        let mut value = captured;
        let mut span = TemplateSpan { line: 1, column: 1 };
        if let Some(filter) = filter {
            span = filter.span;
            value = self.filter_chain(filter, value)?;
        }
        self.assign(target, value, span)
    }

    fn eval_with_block(
        &mut self,
        assignments: &[(AssignTarget, Expr)],
        body: &StatementBody,
    ) -> EvalResult<ControlFlow> {
        let mut values = Vec::with_capacity(assignments.len());
        for (_, value) in assignments {
            values.push(self.eval(value)?);
        }
        let frame = BlockScope::child_of(&self.frame);
        self.in_frame(frame, |interp| {
            for ((target, expr), value) in assignments.iter().zip(values) {
                interp.assign(target, value, expr.span)?;
            }
            interp.body(body)
        })
    }

    fn macro_value(&mut self, definition: &Arc<Macro>) -> Value {
        if !self
            .knots
            .iter()
            .any(|frame| Arc::ptr_eq(frame, &self.frame))
        {
            self.knots.push(Arc::clone(&self.frame));
        }
        Value::object(MacroValue {
            definition: Arc::clone(definition),
            frame: Arc::clone(&self.frame),
            template: Arc::clone(&self.template),
        })
    }

    fn call_block(&mut self, call: &Expr, caller: &Arc<Macro>) -> EvalResult<()> {
        let ExprKind::Call(function, arguments) = &call.kind else {
            return Ok(());
        };
        let caller = Value::object(MacroValue {
            definition: Arc::clone(caller),
            frame: Arc::clone(&self.frame),
            template: Arc::clone(&self.template),
        });
        let mut args = self.arguments(arguments)?;
        args.named.push(("caller".into(), caller));
        let function = self.eval(function)?;
        let value = self.call_value(&function, args, call.span)?;
        let native = self.is_native();
        self.out
            .value(value, native)
            .map_err(|mistake| error_at(mistake, call.span))
    }

    fn filter_block(&mut self, filter: &Expr, body: &StatementBody) -> EvalResult<()> {
        let frame = BlockScope::child_of(&self.frame);
        let captured =
            self.capture(|interp| interp.in_frame(frame, |interp| interp.body(body).map(|_| ())))?;
        let value = self.filter_chain(filter, captured)?;
        let native = self.is_native();
        self.out
            .value(value, native)
            .map_err(|mistake| error_at(mistake, filter.span))
    }

    /// The block that a template or one that extends it defines, printed in a frame.
    fn print_block(
        &mut self,
        name: &TemplateName,
        level: usize,
        frame: &Arc<BlockScope>,
    ) -> EvalResult<()> {
        let Some(block) = self
            .blocks
            .get(name)
            .and_then(|found| found.get(level))
            .cloned()
        else {
            return Err(TemplateError::new(format!("there is no block '{name}'")));
        };
        if block.required {
            return Err(TemplateError::new(format!(
                "the required block '{name}' isn't defined"
            )));
        }
        let call = Value::object(BlockCall {
            name: Arc::clone(name),
            level: level + 1,
        });
        let inner = BlockScope::child_of(frame);
        self.in_frame(inner, |interp| {
            interp.frame.set(&"super".into(), call);
            interp.body(&block.body).map(|_| ())
        })
    }
}

/// Where a statement stands, for errors of assignments.
fn expr_span(statement: &Stmt) -> TemplateSpan {
    match statement {
        Stmt::Set(_, expr) | Stmt::Print(expr) | Stmt::Do(expr) => expr.span,
        _ => TemplateSpan { line: 1, column: 1 },
    }
}

/// True for what can be called.
pub fn is_callable(value: &Value) -> bool {
    matches!(value, Value::Object(_))
        && matches!(
            value.type_name(),
            "Macro"
                | "function"
                | "builtin_function_or_method"
                | "BlockReference"
                | "LoopContext"
                | "Joiner"
        )
}
