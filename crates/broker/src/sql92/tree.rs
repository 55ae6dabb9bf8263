//! The tree of a parsed expression.

/// A node. Properties have numbers, which are the slots of the filter's table.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Expression {
    Property(usize),
    Text(Box<str>),
    Int(i32),
    Long(i64),
    Double(f64),
    /// TRUE, FALSE, or `None` for NULL.
    Boolean(Option<bool>),
    /// Unknown if the value is no number.
    Negate(Box<Expression>),
    /// A property in the place of a condition. Unknown if the message does not have the property,
    /// else false, because properties are texts.
    Truth(usize),
    Not(Box<Expression>),
    And(Vec<Expression>),
    Or(Vec<Expression>),
    IsNull(Box<Expression>),
    Equal(Box<[Expression; 2]>),
    Ordered(ComparisonOperator, Box<[Expression; 2]>),
    Between(Box<BetweenExpression>),
    In(Box<InExpression>),
    Search(Box<StringMatch>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ComparisonOperator {
    Less,
    LessEqual,
    Greater,
    GreaterEqual,
}

/// `value >= low AND value <= high`; negated: `value < low OR value > high`.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct BetweenExpression {
    pub value: Expression,
    pub low: Expression,
    pub high: Expression,
    pub is_negated: bool,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) struct InExpression {
    pub property: usize,
    /// Sorted.
    pub texts: Box<[Box<str>]>,
    pub is_negated: bool,
}

/// Searches a text in a value. The result is never unknown. A missing value, a value that is no
/// text, and an empty search text give false, even if negated.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct StringMatch {
    pub value: Expression,
    pub position: MatchPosition,
    pub text: Box<str>,
    pub is_negated: bool,
}

/// Where the text must be in the value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum MatchPosition {
    Anywhere,
    Start,
    End,
}

impl Expression {
    /// Bytes that the expression uses besides its own node.
    pub(super) fn memory(&self) -> usize {
        let boxed = |one: &Self| size_of::<Self>() + one.memory();
        let pair = |pair: &[Self; 2]| pair.iter().map(boxed).sum::<usize>();
        let list = |list: &[Self]| list.iter().map(boxed).sum::<usize>();
        match self {
            Self::Text(text) => text.len(),
            Self::Property(_)
            | Self::Int(_)
            | Self::Long(_)
            | Self::Double(_)
            | Self::Boolean(_)
            | Self::Truth(_) => 0,
            Self::Negate(one) | Self::Not(one) | Self::IsNull(one) => boxed(one),
            Self::And(terms) | Self::Or(terms) => list(terms),
            Self::Equal(sides) | Self::Ordered(_, sides) => pair(sides),
            Self::Between(between) => {
                let BetweenExpression { value, low, high, .. } = &**between;
                boxed(value) + boxed(low) + boxed(high)
            }
            Self::In(within) => {
                size_of::<InExpression>()
                    + within
                        .texts
                        .iter()
                        .map(|text| size_of::<Box<str>>() + text.len())
                        .sum::<usize>()
            }
            Self::Search(search) => {
                size_of::<StringMatch>() + search.value.memory() + search.text.len()
            }
        }
    }

    /// Whether the form of the expression is a condition (Java: `BooleanExpression`).
    pub(super) fn is_boolean(&self) -> bool {
        match self {
            Self::Property(_)
            | Self::Text(_)
            | Self::Int(_)
            | Self::Long(_)
            | Self::Double(_)
            | Self::Negate(_) => false,
            Self::Boolean(_)
            | Self::Truth(_)
            | Self::Not(_)
            | Self::And(_)
            | Self::Or(_)
            | Self::IsNull(_)
            | Self::Equal(_)
            | Self::Ordered(..)
            | Self::Between(_)
            | Self::In(_)
            | Self::Search(_) => true,
        }
    }

    /// Whether the expression is a constant without a sign (Java: `ConstantExpression`).
    pub(super) fn is_constant(&self) -> bool {
        self.is_number() || matches!(self, Self::Text(_) | Self::Boolean(_))
    }

    pub(super) fn is_number(&self) -> bool {
        matches!(self, Self::Int(_) | Self::Long(_) | Self::Double(_))
    }

    /// The type of the expression in error messages.
    pub(super) fn kind(&self) -> &'static str {
        match self {
            Self::Property(_) => "a property",
            Self::Text(_) => "a text",
            Self::Int(_) | Self::Long(_) | Self::Double(_) => "a number",
            Self::Negate(_) => "a negated value",
            Self::Boolean(Some(_)) => "TRUE or FALSE",
            Self::Boolean(None) => "NULL",
            _ => "a condition",
        }
    }
}
