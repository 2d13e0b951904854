//! The truth of conditions: `when`, `until`, `assert` and their like.

use super::eval::TemplateInterpreter;
use super::eval::args::truth;
use super::syntax::{self, may_be_template};
use super::templar::RenderTrail;
use super::{Templar, TemplateError};
use crate::value::{OperatorText, Value, read};
use std::sync::Arc;

impl Templar {
    /// The truth of a condition: a boolean, a bare expression, or a list of them that must all be true.
    /// Nothing and empty text hold.
    pub fn condition(&self, condition: &Value) -> Result<bool, TemplateError> {
        match condition {
            Value::List(items) => {
                let items = read(items).clone();
                for item in &items {
                    if !self.condition(item)? {
                        return Ok(false);
                    }
                }
                Ok(true)
            }
            Value::None => Ok(true),
            Value::Str(text) if text.text.is_empty() => {
                if self.settings().is_219() {
                    self.check_boolean(condition).map(|()| true)
                } else {
                    Ok(true)
                }
            }
            Value::Str(text) => self.public(|trail| self.condition_text(text, trail)),
            other => self.check_boolean(other).map(|()| other.truthy()),
        }
    }

    /// Ansible's setting `allow_broken_conditionals`.
    fn check_boolean(&self, result: &Value) -> Result<(), TemplateError> {
        if !self.settings().strict_conditions || matches!(result, Value::Bool(_)) {
            return Ok(());
        }
        let kind = result.type_name();
        let message = if self.settings().is_219() {
            format!(
                "Conditional result ({}) was derived from value of type '{kind}'. Conditionals must have a boolean result.",
                Value::Bool(result.truthy()).to_text()
            )
        } else {
            format!(
                "Conditional result was of type '{kind}'. Conditional results must be True or False when \
             `ALLOW_BROKEN_CONDITIONALS` is disabled, which is the default in Ansible Core >= 2.19."
            )
        };
        Err(TemplateError::new(message).hint("Add `| bool`, `| length > 0` or `is truthy`."))
    }

    fn condition_text(
        &self,
        condition: &OperatorText,
        trail: &mut RenderTrail,
    ) -> Result<bool, TemplateError> {
        let mut expression = Arc::clone(&condition.text);
        if !condition.trusted {
            return Err(TemplateError::new(
                "a condition that came from a host is never evaluated",
            ));
        }
        if may_be_template(&expression) {
            match self.text(&expression, trail)? {
                Some(Value::Bool(value)) => return Ok(value),
                Some(empty)
                    if self.settings().is_219()
                        && (matches!(empty, Value::None) || empty.as_str() == Some("")) =>
                {
                    return self.check_boolean(&empty).map(|()| true);
                }
                Some(Value::Str(text)) if text.text.is_empty() => return Ok(false),
                Some(value) if value.holds_untrusted() => {
                    return Err(TemplateError::new(
                        "a condition built from text that came from a host is never evaluated",
                    )
                    .hint("Write the condition without `{{ }}`."));
                }
                Some(value) => expression = value.to_text().into(),
                None => {}
            }
        }
        let template = syntax::expression(&expression)?;
        let value = TemplateInterpreter::new(self, trail, &template, true).value()?;
        let holds = truth(&value)?;
        self.check_boolean(&value).map(|()| holds)
    }
}
