//! Parses filters and orders by recursive descent.
//!
//! ```text
//! filter    = and { OR and }
//! and       = factor { AND factor }
//! factor    = NOT factor | "(" filter ")" | TRUE | FALSE | operand predicate
//!           | ( A_CONTAINS | A_OVERLAPS ) "(" field "," list ")"
//! predicate = comparison operand | IS [NOT] NULL
//!           | [NOT] ( IN list | BETWEEN operand AND operand | LIKE text )
//! list      = "(" literal { "," literal } ")"
//! operand   = literal | field | CASEI "(" field ")"
//! field    = name { "." name }
//! literal   = number | TRUE | FALSE | text | ( DATE | TIMESTAMP ) "(" string ")"
//! text      = string | CASEI "(" string ")"
//! ```

use std::cmp::Ordering;

use super::{
    FILTER_BYTES_MAX, FilterError,
    expression::{Condition, Expression, JsonField, Operand},
    json::Path,
    lexer::{Kind, Token, token_at},
    like::Pattern,
    scalar::{Scalar, fold},
};
use crate::model::{date_time::DateTime, truncate::truncate};

/// Maximum nesting of parentheses and `NOT`.
const DEPTH_MAX: usize = 32;
const PREDICATES_MAX: usize = 64;
/// Maximum number of names in a path.
const NAMES_MAX: usize = 8;
const KEYWORDS: [&str; 10] =
    ["AND", "OR", "NOT", "IN", "BETWEEN", "LIKE", "IS", "NULL", "TRUE", "FALSE"];

type Parsed<T> = Result<T, FilterError>;

pub(super) fn filter(text: &str) -> Parsed<Expression> {
    let mut parser = Parser::new(text)?;
    let root = parser.or(0)?;
    parser.end("AND, OR or the end")?;
    let Parser { json_fields, predicate_count, hints, .. } = parser;
    Ok(Expression { json_fields, root, predicate_count, hints })
}

/// Returns the path of an order, and whether it is descending.
pub(super) fn order(text: &str) -> Parsed<(Path, bool)> {
    let mut parser = Parser::new(text)?;
    let has_minus = parser.take("-");
    let path = parser.path("the name of a field")?;
    let is_descending = has_minus || !parser.take("ASC") && parser.take("DESC");
    parser.end("the end of an order, such as score or score DESC")?;
    Ok((path, is_descending))
}

struct Parser<'a> {
    text: &'a str,
    next: Token<'a>,
    json_fields: Vec<JsonField>,
    predicate_count: usize,
    hints: Vec<String>,
}

impl<'a> Parser<'a> {
    fn new(text: &'a str) -> Parsed<Self> {
        let start = text.get(..text.floor_char_boundary(FILTER_BYTES_MAX)).unwrap_or_default();
        let parser = Self {
            text,
            next: token_at(start, 0),
            json_fields: Vec::new(),
            predicate_count: 0,
            hints: Vec::new(),
        };
        if start.len() < text.len() {
            let reason =
                format!("it has {} bytes, but the limit is {FILTER_BYTES_MAX}", text.len());
            return Err(parser.error_at(start.len(), reason));
        }
        Ok(parser)
    }

    fn advance(&mut self) {
        self.next = self.after(&self.next);
    }

    /// Consumes a keyword or a symbol, if that comes next.
    fn take(&mut self, wanted: &str) -> bool {
        let is_next = self.next.text.eq_ignore_ascii_case(wanted);
        if is_next {
            self.advance();
        }
        is_next
    }

    /// Consumes the name of a function and its parenthesis. Without that, the name is a field's.
    fn take_call(&mut self, name: &str) -> bool {
        let is_next =
            self.next.text.eq_ignore_ascii_case(name) && self.after(&self.next).text == "(";
        is_next && self.take(name) && self.take("(")
    }

    fn after(&self, token: &Token<'_>) -> Token<'a> {
        token_at(self.text, token.at + token.text.len())
    }

    fn require(&mut self, wanted: &str, expected: &str) -> Parsed<()> {
        if self.take(wanted) { Ok(()) } else { Err(self.unexpected(expected)) }
    }

    fn end(&self, expected: &str) -> Parsed<()> {
        if self.next.kind == Kind::End { Ok(()) } else { Err(self.unexpected(expected)) }
    }

    fn or(&mut self, depth: usize) -> Parsed<Condition> {
        let and = |parser: &mut Self| parser.joined("AND", Condition::And, |it| it.factor(depth));
        self.joined("OR", Condition::Or, and)
    }

    fn joined(
        &mut self,
        keyword: &str,
        join: fn(Vec<Condition>) -> Condition,
        part: impl Fn(&mut Self) -> Parsed<Condition>,
    ) -> Parsed<Condition> {
        let mut parts = vec![part(self)?];
        while self.take(keyword) {
            parts.push(part(self)?);
        }
        Ok(<[_; 1]>::try_from(parts).map_or_else(join, |[only]| only))
    }

    fn factor(&mut self, depth: usize) -> Parsed<Condition> {
        if depth > DEPTH_MAX {
            return Err(self.error(format!("it is nested more than {DEPTH_MAX} deep")));
        }
        if self.take("NOT") {
            return Ok(Condition::Not(Box::new(self.factor(depth + 1)?)));
        }
        if self.take("(") {
            let inner = self.or(depth + 1)?;
            return self.require(")", "AND, OR or a closing parenthesis").map(|()| inner);
        }
        self.count_predicates(1)?;
        if self.take_call("A_CONTAINS") {
            return self.elements().map(Condition::And);
        }
        if self.take_call("A_OVERLAPS") {
            return self.elements().map(Condition::Or);
        }
        let left = self.operand("a condition, such as state = 'free'")?;
        self.predicate(left)
    }

    fn count_predicates(&mut self, count: usize) -> Parsed<()> {
        self.predicate_count += count;
        if self.predicate_count > PREDICATES_MAX {
            let reason = format!(
                "it has more than {PREDICATES_MAX} conditions; IN tests many values in one"
            );
            return Err(self.error(reason));
        }
        Ok(())
    }

    /// Parses the arguments of a function on an array. Returns a test for each listed element.
    fn elements(&mut self) -> Parsed<Vec<Condition>> {
        let array = self.json_field("the name of an array", false)?;
        self.require(",", "a comma and a list, such as ('red', 'blue')")?;
        let list = self.list()?;
        self.count_predicates(list.len() - 1)?;
        self.require(")", "a closing parenthesis")?;
        Ok(list.into_iter().map(|item| Condition::HasElement(array.clone(), item)).collect())
    }

    fn predicate(&mut self, left: Operand) -> Parsed<Condition> {
        if let Some(holds) = comparison(self.next.text) {
            return self.comparison(left, holds);
        }
        let is_null_test = self.take("IS");
        let is_negated = self.take("NOT");
        let condition = if is_null_test {
            self.require("NULL", "NULL or NOT NULL").map(|()| Condition::IsNull(left))?
        } else if self.take("IN") {
            Condition::In(left, self.list()?)
        } else if self.take("BETWEEN") {
            let low = Condition::Compare(left.clone(), Ordering::is_ge, self.operand("a value")?);
            self.require("AND", "the AND of BETWEEN")?;
            Condition::And(vec![
                low,
                Condition::Compare(left, Ordering::is_le, self.operand("a value")?),
            ])
        } else if self.take("LIKE") {
            Condition::Like(left, self.pattern()?)
        } else if is_negated {
            return Err(self.unexpected("IN, BETWEEN or LIKE"));
        } else if let Operand::Literal(Scalar::Bool(truth)) = left {
            Condition::Constant(truth)
        } else {
            return Err(self.unexpected("=, <>, <, <=, >, >=, IN, BETWEEN, LIKE or IS"));
        };
        Ok(if is_negated { Condition::Not(Box::new(condition)) } else { condition })
    }

    fn comparison(&mut self, left: Operand, holds: fn(Ordering) -> bool) -> Parsed<Condition> {
        self.advance();
        let (at, right) = (self.next.at, self.operand("a value")?);
        // Nearly always a text that lacks its quotes, which would silently match nothing.
        if let (Operand::JsonField(_), Operand::JsonField(index)) = (&left, &right)
            && holds(Ordering::Less) == holds(Ordering::Greater)
        {
            let name = self.json_fields.get(*index).map(|it| it.path.join(".")).unwrap_or_default();
            let name = truncate(&name, 40);
            let reason = format!(
                "{name:?} names a field; put a text in single quotes, and compare two fields with <, <=, > or >="
            );
            return Err(self.error_at(at, reason));
        }
        Ok(Condition::Compare(left, holds, right))
    }

    fn list(&mut self) -> Parsed<Vec<Scalar<'static>>> {
        self.require("(", "a list in parentheses, such as ('van', 'truck')")?;
        let mut list = Vec::new();
        while list.is_empty() || self.take(",") {
            let item = self.literal()?;
            list.push(item.ok_or_else(|| self.unexpected("a number, or a text in single quotes"))?);
        }
        self.require(")", "a comma or a closing parenthesis").map(|()| list)
    }

    fn pattern(&mut self) -> Parsed<Pattern> {
        let at = self.next.at;
        let text = self.text().transpose();
        let text = text.unwrap_or_else(|| {
            Err(self.unexpected("a pattern in single quotes, such as 'van%'"))
        })?;
        Pattern::parse(&text).map_err(|reason| self.error_at(at, reason))
    }

    fn operand(&mut self, expected: &str) -> Parsed<Operand> {
        if let Some(literal) = self.literal()? {
            return Ok(Operand::Literal(literal));
        }
        if !self.take_call("CASEI") {
            return self.json_field(expected, false);
        }
        let json_field =
            self.json_field("the name of a field, or a text in single quotes", true)?;
        self.require(")", "a closing parenthesis").map(|()| json_field)
    }

    fn json_field(&mut self, expected: &str, is_folded: bool) -> Parsed<Operand> {
        let json_field = JsonField { path: self.path(expected)?, is_folded };
        let index = self.json_fields.iter().position(|known| *known == json_field);
        Ok(Operand::JsonField(index.unwrap_or_else(|| {
            self.hints.extend(path_hint(&json_field.path));
            self.json_fields.push(json_field);
            self.json_fields.len() - 1
        })))
    }

    fn literal(&mut self) -> Parsed<Option<Scalar<'static>>> {
        if let Some(text) = self.text()? {
            return Ok(Some(Scalar::Text(text.into())));
        }
        if self.take_call("DATE") {
            return self.time(false, "a date in single quotes, such as '2026-05-17'").map(Some);
        }
        if self.take_call("TIMESTAMP") {
            return self
                .time(true, "a time in single quotes, such as '2026-05-17T09:30:00Z'")
                .map(Some);
        }
        let literal = match &self.next.kind {
            Kind::Number => Scalar::of_number(self.next.text),
            _ if self.next.text.eq_ignore_ascii_case("TRUE") => Scalar::Bool(true),
            _ if self.next.text.eq_ignore_ascii_case("FALSE") => Scalar::Bool(false),
            _ => return Ok(None),
        };
        self.advance();
        Ok(Some(literal))
    }

    fn text(&mut self) -> Parsed<Option<String>> {
        let has_text = |it: &Self| matches!(it.after(&it.after(&it.next)).kind, Kind::Text(_));
        let is_folded = self.next.text.eq_ignore_ascii_case("CASEI")
            && has_text(self)
            && self.take_call("CASEI");
        let Kind::Text(text) = self.next.kind.clone() else { return Ok(None) };
        self.advance();
        match is_folded {
            true => self.require(")", "a closing parenthesis").map(|()| Some(fold(&text))),
            false => Ok(Some(text)),
        }
    }

    fn time(&mut self, has_time: bool, expected: &str) -> Parsed<Scalar<'static>> {
        let time = match &self.next.kind {
            Kind::Text(text) => DateTime::parse(text).filter(|it| it.has_time == has_time),
            _ => None,
        };
        let time = time.ok_or_else(|| self.unexpected(expected))?;
        self.advance();
        self.require(")", "a closing parenthesis").map(|()| Scalar::Time(time))
    }

    fn path(&mut self, expected: &str) -> Parsed<Path> {
        let mut path = Path::new();
        while path.is_empty() || self.take(".") {
            let Token { kind, text, .. } = &self.next;
            let is_keyword =
                path.is_empty() && KEYWORDS.iter().any(|it| it.eq_ignore_ascii_case(text));
            path.push(match kind {
                _ if path.len() == NAMES_MAX => {
                    return Err(self.error(format!("the path has more than {NAMES_MAX} names")));
                }
                Kind::Name(name) => name.clone(),
                Kind::Word if !is_keyword => (*text).to_owned(),
                _ => {
                    return Err(self.unexpected(if path.is_empty() { expected } else { "a name" }));
                }
            });
            self.advance();
        }
        Ok(path)
    }

    fn unexpected(&self, expected: &str) -> FilterError {
        let found = match self.next.kind {
            Kind::End => "the end".to_owned(),
            _ => format!("{:?}", truncate(self.next.text, 40)),
        };
        let hint = hint(self.next.text).map(|hint| format!("; {hint}")).unwrap_or_default();
        self.error(format!("expected {expected}, but found {found}{hint}"))
    }

    fn error(&self, reason: String) -> FilterError {
        self.error_at(self.next.at, reason)
    }

    fn error_at(&self, at: usize, reason: String) -> FilterError {
        FilterError { column: self.text.get(..at).unwrap_or_default().chars().count() + 1, reason }
    }
}

fn comparison(symbol: &str) -> Option<fn(Ordering) -> bool> {
    Some(match symbol {
        "=" => Ordering::is_eq,
        "<>" | "!=" => Ordering::is_ne,
        "<" => Ordering::is_lt,
        "<=" => Ordering::is_le,
        ">" => Ordering::is_gt,
        ">=" => Ordering::is_ge,
        _ => return None,
    })
}

/// Returns what the author of a path has probably meant, if that is no field.
fn path_hint(path: &Path) -> Option<String> {
    match path.as_slice() {
        [first, rest @ ..] if first == "properties" && !rest.is_empty() => Some(format!(
            "where: a GeoJSON Feature is tested by its properties; for such values, write {} without \"properties.\"",
            truncate(&rest.join("."), 40)
        )),
        [name] if name.starts_with(|it: char| it.is_ascii_digit()) => {
            let literal = match DateTime::parse(name) {
                Some(time) if time.has_time => format!("TIMESTAMP('{name}')"),
                Some(_) => format!("DATE('{name}')"),
                None => "a number without quotes, or a text in single quotes".to_owned(),
            };
            let name = truncate(name, 40);
            Some(format!(
                "where: {name:?} in double quotes names a field; for a value, write {literal}"
            ))
        }
        _ => None,
    }
}

/// Returns what the author of an unexpected token has probably meant.
fn hint(token: &str) -> Option<&'static str> {
    Some(match &*token.to_ascii_uppercase() {
        "==" => "write =",
        "&" | "&&" => "write AND",
        "|" | "||" => "write OR",
        "!" => "write NOT",
        "NULL" => "test for it with IS NULL or IS NOT NULL",
        "'" | "\"" => "this quote is not closed; to have one inside, double it",
        "‘" | "’" | "“" | "”" | "`" => "a text needs straight single quotes",
        "(" => "the only functions are DATE, TIMESTAMP, CASEI, A_CONTAINS and A_OVERLAPS",
        "[" => "lists have parentheses, and A_CONTAINS(tags, ('red')) tests the elements of arrays",
        "+" | "-" | "*" | "/" | "$" | "@" => {
            "arithmetic is not supported; put a name with this character in double quotes"
        }
        "?" => "a client replaces this placeholder with a value",
        _ => return None,
    })
}
