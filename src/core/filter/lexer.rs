//! Splits a filter into tokens. That cannot fail: the parser explains a character that has no meaning.

use winnow::{
    Parser as _, Result,
    ascii::{digit0, digit1},
    combinator::{alt, delimited, opt, repeat},
    token::{any, none_of, one_of, take_while},
};

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Kind {
    /// A keyword, or a name.
    Word,
    /// A name in double quotes, without them.
    Name(String),
    /// A text in single quotes, without them.
    Text(String),
    Number,
    /// An operator, or any other character.
    Symbol,
    End,
}

#[derive(Debug, Clone)]
pub(super) struct Token<'a> {
    pub kind: Kind,
    pub text: &'a str,
    /// The offset in bytes.
    pub at: usize,
}

/// Returns the first token at or after an offset.
pub(super) fn token_at(filter: &str, at: usize) -> Token<'_> {
    let mut rest = filter.get(at..).unwrap_or_default().trim_start();
    let at = filter.len() - rest.len();
    let (kind, text) = kind.with_taken().parse_next(&mut rest).unwrap_or((Kind::End, ""));
    Token { kind, text, at }
}

fn kind(input: &mut &str) -> Result<Kind> {
    let word = (
        one_of(|it: char| it.is_alphabetic() || it == '_'),
        take_while(0.., |it: char| it.is_alphanumeric() || it == '_' || it == ':'),
    );
    alt((
        word.value(Kind::Word),
        number.value(Kind::Number),
        (|input: &mut &str| quoted('\'', input)).map(Kind::Text),
        (|input: &mut &str| quoted('"', input)).map(Kind::Name),
        alt(("<=", ">=", "<>", "!=", "==", "&&", "||")).value(Kind::Symbol),
        any.value(Kind::Symbol),
    ))
    .parse_next(input)
}

fn number(input: &mut &str) -> Result<()> {
    let sign = || opt(one_of(['+', '-']));
    let digits = alt(((digit1, opt(('.', digit0))).void(), ('.', digit1).void()));
    (sign(), digits, opt((one_of(['e', 'E']), sign(), digit1))).void().parse_next(input)
}

/// Two quotes stand for one. There is no other escape, so doubling them makes any text a literal.
fn quoted(quote: char, input: &mut &str) -> Result<String> {
    let character = alt((none_of(quote), (quote, quote).value(quote)));
    delimited(quote, repeat(0.., character), quote).parse_next(input)
}
