//! Why an expression cannot be compiled, or cannot be evaluated for a message.

/// The position and the cause of a syntax error. Lines and columns count from 1. Columns are in
/// characters.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("at line {line}, column {column}: {reason}")]
pub struct SyntaxError {
    pub line: usize,
    pub column: usize,
    pub reason: SyntaxErrorKind,
}

impl SyntaxError {
    /// The error at a byte offset of the text.
    pub(super) fn at(text: &str, offset: usize, reason: SyntaxErrorKind) -> Self {
        let before = text.get(..offset).unwrap_or(text);
        let line_start = before.rfind('\n').map_or(0, |at| at + 1);
        Self {
            line: 1 + before.matches('\n').count(),
            column: 1 + before[line_start..].chars().count(),
            reason,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SyntaxErrorKind {
    #[error("the expression has {len} bytes, the limit is {max}")]
    TooLong { len: usize, max: usize },
    #[error("the expression nests more than {max} levels deep")]
    TooDeep { max: usize },
    #[error("the expression has more than {max} operators and operands")]
    TooManyTerms { max: usize },
    #[error("unknown character {0:?}")]
    UnknownCharacter(char),
    #[error("the quoted text has no end")]
    OpenText,
    #[error("the comment has no end")]
    OpenComment,
    #[error("found {found}, expected {expected}")]
    Unexpected { found: String, expected: &'static str },
    #[error("{0} does not fit into a 64-bit integer")]
    IntegerTooLarge(String),
    #[error("{0} does not fit into a double")]
    DoubleTooLarge(String),
    /// Java refuses 0.0, too.
    #[error("{0} is less than the smallest positive double")]
    DoubleTooSmall(String),
    #[error("{operand} is neither true nor false")]
    NotBoolean { operand: &'static str },
    #[error("{operand} cannot be compared with <, >, <= or >=")]
    NotOrdered { operand: &'static str },
    #[error("nothing equals NULL; use IS NULL")]
    EqualsNull,
    #[error("{left} never equals {right}")]
    NeverEqual { left: &'static str, right: &'static str },
    #[error("IN needs a property on its left side, found {operand}")]
    InWithoutProperty { operand: &'static str },
    #[error("BETWEEN's lower bound is greater than its upper bound")]
    BoundsSwapped,
}

/// A comparison for which Java throws an exception. The message does not match.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EvaluateError<'a> {
    #[error("{0:?} is compared with a number, but is no number of the same type")]
    NotNumber(&'a str),
    /// Java converts a text to a boolean only if the boolean is on the right side.
    #[error("a boolean is compared with the text {0:?}")]
    BooleanBeforeText(&'a str),
    #[error("the evaluation takes too many steps")]
    TooLong,
}
