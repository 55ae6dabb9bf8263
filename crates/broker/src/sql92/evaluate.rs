//! Evaluates an expression with the values of properties, in Java's three-valued logic.
//!
//! Properties are texts. In a comparison with a number, a property is converted to the type of that
//! number: `"2.5"` is no int, and neither is `"3000000000"`. If the conversion fails, the whole
//! expression fails, unless AND or OR had their result before.

use std::cell::Cell;
use std::cmp::Ordering;

use super::BYTES_PER_EVALUATION_STEP;
use super::error::EvaluateError;
use super::number;
use super::tree::{
    BetweenExpression, ComparisonOperator, Expression, InExpression, MatchPosition, StringMatch,
};

#[derive(Clone, Copy, Debug)]
enum SqlValue<'a> {
    Text(&'a str),
    Int(i32),
    Long(i64),
    Double(f64),
    Boolean(bool),
}

/// The values of properties by slot, and the steps that are left.
#[derive(Clone, Copy)]
pub(super) struct EvaluationContext<'v, 'a> {
    slots: &'v [Option<&'a str>],
    steps: &'v Cell<u32>,
}

impl<'v, 'a> EvaluationContext<'v, 'a> {
    pub(crate) fn new(slots: &'v [Option<&'a str>], steps: &'v Cell<u32>) -> Self {
        Self { slots, steps }
    }

    fn get(self, slot: usize) -> Option<&'a str> {
        self.slots[slot]
    }

    fn step(self, steps: usize) -> Result<(), EvaluateError<'a>> {
        let left = u32::try_from(steps).ok().and_then(|steps| self.steps.get().checked_sub(steps));
        self.steps.set(left.ok_or(EvaluateError::TooLong)?);
        Ok(())
    }
}

type EvaluateResult<'a, T> = Result<Option<T>, EvaluateError<'a>>;

impl Expression {
    /// The result of a condition. Any other expression is unknown.
    pub(super) fn truth<'a>(
        &'a self,
        values: EvaluationContext<'_, 'a>,
    ) -> EvaluateResult<'a, bool> {
        values.step(1)?;
        match self {
            Self::Boolean(value) => Ok(*value),
            Self::Truth(property) => Ok(values.get(*property).map(|_| false)),
            Self::Not(inner) => Ok(inner.truth(values)?.map(|truth| !truth)),
            Self::And(parts) => junction(parts.iter().map(|part| part.truth(values)), false),
            Self::Or(parts) => junction(parts.iter().map(|part| part.truth(values)), true),
            Self::IsNull(inner) => Ok(Some(inner.value(values)?.is_none())),
            Self::Equal(sides) => {
                let [left, right] = &**sides;
                equal(left.value(values)?, right.value(values)?)
            }
            Self::Ordered(order, sides) => {
                let [left, right] = &**sides;
                order.truth(left.value(values)?, right, values)
            }
            Self::Between(between) => between.truth(values),
            Self::In(list) => Ok(list.truth(values)),
            Self::Search(search) => search.truth(values),
            Self::Property(_)
            | Self::Text(_)
            | Self::Int(_)
            | Self::Long(_)
            | Self::Double(_)
            | Self::Negate(_) => Ok(None),
        }
    }

    // Inlined, because a call for a property or a constant would cost more than the comparison.
    #[inline(always)]
    fn value<'a>(&'a self, values: EvaluationContext<'_, 'a>) -> EvaluateResult<'a, SqlValue<'a>> {
        Ok(match self {
            Self::Property(property) => {
                let text = values.get(*property);
                values.step(text.map_or(0, |text| text.len() / BYTES_PER_EVALUATION_STEP))?;
                text.map(SqlValue::Text)
            }
            Self::Text(text) => Some(SqlValue::Text(text)),
            Self::Int(value) => Some(SqlValue::Int(*value)),
            Self::Long(value) => Some(SqlValue::Long(*value)),
            Self::Double(value) => Some(SqlValue::Double(*value)),
            Self::Negate(inner) => inner.negated(values)?,
            condition => condition.truth(values)?.map(SqlValue::Boolean),
        })
    }

    #[inline(never)]
    fn negated<'a>(
        &'a self,
        values: EvaluationContext<'_, 'a>,
    ) -> EvaluateResult<'a, SqlValue<'a>> {
        Ok(self.value(values)?.and_then(SqlValue::negated))
    }
}

/// Evaluates AND, which `false` decides, or OR, which `true` decides. The parts after the deciding
/// one are not evaluated.
fn junction<'a>(
    parts: impl Iterator<Item = EvaluateResult<'a, bool>>,
    decides: bool,
) -> EvaluateResult<'a, bool> {
    let mut result = Some(!decides);
    for part in parts {
        match part? {
            Some(truth) if truth == decides => return Ok(Some(decides)),
            Some(_) => {}
            None => result = None,
        }
    }
    Ok(result)
}

/// Java: the result is unknown if only the left side is. If only the right side is unknown, the
/// sides are unequal.
#[inline(always)]
fn equal<'a>(left: Option<SqlValue<'a>>, right: Option<SqlValue<'a>>) -> EvaluateResult<'a, bool> {
    Ok(match (left, right) {
        (None, None) => Some(true),
        (None, Some(_)) => None,
        (Some(_), None) => Some(false),
        (Some(left), Some(right)) => Some(left.compare(right)?.is_eq()),
    })
}

impl ComparisonOperator {
    /// The right side is evaluated only if the left one is known.
    fn truth<'a>(
        self,
        left: Option<SqlValue<'a>>,
        right: &'a Expression,
        values: EvaluationContext<'_, 'a>,
    ) -> EvaluateResult<'a, bool> {
        let Some(left) = left else { return Ok(None) };
        let Some(right) = right.value(values)? else { return Ok(None) };
        let ordering = match (left, right) {
            // Two properties are compared as numbers.
            (SqlValue::Text(left), SqlValue::Text(right)) => {
                read(left, number::double)?.total_cmp(&read(right, number::double)?)
            }
            _ => left.compare(right)?,
        };
        Ok(Some(match self {
            Self::Less => ordering.is_lt(),
            Self::LessEqual => ordering.is_le(),
            Self::Greater => ordering.is_gt(),
            Self::GreaterEqual => ordering.is_ge(),
        }))
    }
}

impl BetweenExpression {
    fn truth<'a>(&'a self, values: EvaluationContext<'_, 'a>) -> EvaluateResult<'a, bool> {
        let value = self.value.value(values)?;
        let bounds = if self.is_negated {
            [(ComparisonOperator::Less, &self.low), (ComparisonOperator::Greater, &self.high)]
        } else {
            [
                (ComparisonOperator::GreaterEqual, &self.low),
                (ComparisonOperator::LessEqual, &self.high),
            ]
        };
        let parts = bounds.into_iter().map(|(order, bound)| order.truth(value, bound, values));
        junction(parts, self.is_negated)
    }
}

impl InExpression {
    fn truth(&self, values: EvaluationContext<'_, '_>) -> Option<bool> {
        let value = values.get(self.property)?;
        let is_in = self.texts.binary_search_by(|text| (**text).cmp(value)).is_ok();
        Some(is_in != self.is_negated)
    }
}

impl StringMatch {
    fn truth<'a>(&'a self, values: EvaluationContext<'_, 'a>) -> EvaluateResult<'a, bool> {
        if self.text.is_empty() {
            return Ok(Some(false));
        }
        let Some(SqlValue::Text(value)) = self.value.value(values)? else { return Ok(Some(false)) };
        let is_found = match self.position {
            MatchPosition::Anywhere => value.contains(&*self.text),
            MatchPosition::Start => value.starts_with(&*self.text),
            MatchPosition::End => value.ends_with(&*self.text),
        };
        Ok(Some(is_found != self.is_negated))
    }
}

impl<'a> SqlValue<'a> {
    /// Java: values that cannot be compared count as less. Doubles have a total order, with NaN as
    /// the greatest and -0.0 before 0.0.
    fn compare(self, right: Self) -> Result<Ordering, EvaluateError<'a>> {
        use SqlValue::{Boolean, Double, Int, Long, Text};
        Ok(match (self, right) {
            (Text(left), Text(right)) => left.cmp(right),
            (Text(left), Boolean(right)) => left.eq_ignore_ascii_case("true").cmp(&right),
            (Text(left), Int(right)) => read(left, number::int)?.cmp(&right),
            (Text(left), Long(right)) => read(left, number::long)?.cmp(&right),
            (Text(left), Double(right)) => read(left, number::double)?.total_cmp(&right),

            (Boolean(left), Boolean(right)) => left.cmp(&right),
            (Boolean(_), Text(right)) => return Err(EvaluateError::BooleanBeforeText(right)),
            (Boolean(_), Int(_) | Long(_) | Double(_)) => Ordering::Less,
            (Int(_) | Long(_) | Double(_), Boolean(_)) => Ordering::Less,

            (Int(left), Text(right)) => left.cmp(&read(right, number::int)?),
            (Int(left), Int(right)) => left.cmp(&right),
            (Int(left), Long(right)) => i64::from(left).cmp(&right),
            (Int(left), Double(right)) => f64::from(left).total_cmp(&right),

            (Long(left), Text(right)) => left.cmp(&read(right, number::long)?),
            (Long(left), Int(right)) => left.cmp(&i64::from(right)),
            (Long(left), Long(right)) => left.cmp(&right),
            (Long(left), Double(right)) => (left as f64).total_cmp(&right),

            (Double(left), Text(right)) => left.total_cmp(&read(right, number::double)?),
            (Double(left), Int(right)) => left.total_cmp(&f64::from(right)),
            (Double(left), Long(right)) => left.total_cmp(&(right as f64)),
            (Double(left), Double(right)) => left.total_cmp(&right),
        })
    }

    fn negated(self) -> Option<Self> {
        match self {
            Self::Int(value) => Some(Self::Int(value.wrapping_neg())),
            Self::Long(value) => Some(Self::Long(value.wrapping_neg())),
            Self::Double(value) => Some(Self::Double(-value)),
            Self::Text(_) | Self::Boolean(_) => None,
        }
    }
}

fn read<T>(text: &str, number: fn(&str) -> Option<T>) -> Result<T, EvaluateError<'_>> {
    number(text).ok_or(EvaluateError::NotNumber(text))
}
