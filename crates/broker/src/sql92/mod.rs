//! SQL92 filters: expressions over message properties. They are read and evaluated like in Java
//! 5.5.
//!
//! A [`CompiledFilter`] is built once for each subscription, and evaluated for each message.
//! `lexer` splits the text into tokens, `parser` builds a tree and refuses what Java refuses,
//! and `evaluate` evaluates the tree with the numbers that `number` reads from properties.
//! [`consumer_filters`] has the filters of all consumer groups and their file. [`bloom`] has the
//! bits of each group in the bit maps of consume queues.
//!
//! The grammar is Java's `SelectorParser.jj`. It does not require the end of the text. After a
//! complete expression, only one more token is read.

pub mod bloom;
pub mod consumer_filters;
mod error;
mod evaluate;
mod lexer;
mod number;
mod parser;
#[cfg(test)]
mod tests;
mod tree;

pub use error::{EvaluateError, SyntaxError, SyntaxErrorKind};

use std::cell::Cell;

use skua_protocol::properties::{Properties, PropertyFinder};

use evaluate::EvaluationContext;
use tree::Expression;

/// Longest expression in bytes. Java's only limit is the frame.
pub(crate) const EXPRESSION_LEN_MAX: usize = 64 << 10;
/// Maximum number of operators and operands in an expression. The texts of an IN list do not count.
pub(crate) const TERMS_MAX: usize = 16 << 10;
/// Deepest nesting of parentheses and operators. A chain of AND or of OR is one level. Java goes on
/// until its stack overflows, and then also reports a syntax error.
pub(crate) const NESTING_MAX: usize = 100;
/// Maximum number of steps of one evaluation: one for each node, and one for each [`BYTES_PER_EVALUATION_STEP`] bytes of a
/// property that is read. A message that needs more steps does not match.
const EVALUATION_STEPS_MAX: u32 = 20_000;
const BYTES_PER_EVALUATION_STEP: usize = 32;
/// Maximum number of properties that are searched one by one. More of them are found faster in one pass.
const PROPERTY_FINDERS_MAX: usize = 4;
/// Maximum number of properties whose values need no allocation.
const PROPERTIES_INLINE: usize = 8;

/// An expression that can be evaluated for messages.
#[derive(Clone, Debug, PartialEq)]
pub struct CompiledFilter {
    expression: Box<str>,
    /// The names of the properties in the expression, sorted, with their slots.
    slots: Box<[(Box<str>, usize)]>,
    /// One finder for each slot. Empty if there are more than [`PROPERTY_FINDERS_MAX`] slots.
    finders: Box<[PropertyFinder]>,
    root: Expression,
}

impl CompiledFilter {
    pub fn compile(expression: &str) -> Result<Self, SyntaxError> {
        let (root, slots) = parser::parse(expression)?;
        let few = if slots.len() <= PROPERTY_FINDERS_MAX { &*slots } else { &[] };
        let finders = few.iter().map(|(name, _)| PropertyFinder::new(name)).collect();
        Ok(Self { expression: expression.into(), slots, finders, root })
    }

    /// The text of the expression.
    pub fn expression(&self) -> &str {
        &self.expression
    }

    /// Bytes that the filter uses in memory.
    pub(crate) fn memory(&self) -> usize {
        let slots = self.slots.iter().map(|slot| size_of_val(slot) + slot.0.len());
        let finders = self.finders.iter().zip(&self.slots);
        let finders = finders.map(|(finder, slot)| size_of_val(finder) + slot.0.len());
        let names = slots.chain(finders).sum::<usize>();
        size_of::<Self>() + self.expression.len() + names + self.root.memory()
    }

    /// Whether the message matches. An unknown result or a failed comparison means no.
    pub fn matches(&self, properties: Properties<'_>) -> bool {
        self.evaluate(properties) == Ok(Some(true))
    }

    /// The result in three-valued logic; `None` is SQL's unknown. Where Java throws an exception,
    /// the whole expression fails, even inside an OR whose other side is true.
    pub fn evaluate<'a>(
        &'a self,
        properties: Properties<'a>,
    ) -> Result<Option<bool>, EvaluateError<'a>> {
        if self.slots.len() <= PROPERTIES_INLINE {
            let mut values = [None; PROPERTIES_INLINE];
            self.fill(&mut values, properties);
            self.root.truth(EvaluationContext::new(&values, &Cell::new(EVALUATION_STEPS_MAX)))
        } else {
            let mut values = vec![None; self.slots.len()];
            self.fill(&mut values, properties);
            self.root.truth(EvaluationContext::new(&values, &Cell::new(EVALUATION_STEPS_MAX)))
        }
    }

    /// Looks for each property only once, however often the expression names it.
    fn fill<'a>(&self, values: &mut [Option<&'a str>], properties: Properties<'a>) {
        if self.slots.len() <= PROPERTY_FINDERS_MAX {
            for (finder, (_, slot)) in self.finders.iter().zip(&self.slots) {
                values[*slot] = finder.get(properties);
            }
            return;
        }
        for (name, value) in properties.iter_bytes() {
            if let Ok(at) = self.slots.binary_search_by(|(slot, _)| slot.as_bytes().cmp(name))
                && let Ok(value) = std::str::from_utf8(value)
            {
                values[self.slots[at].1] = Some(value);
            }
        }
    }
}
