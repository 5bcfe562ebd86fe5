//! A recursive-descent parser with bounds on length and depth.
//!
//! Syntax errors are worded as those of cel-go's generated parser. Like that one, this parser continues past one
//! superfluous or missing token. It stops at any other error.

mod lexer;
mod macros;

use lexer::{Class, Token};

use crate::CompileError;
use crate::ast::{Expr, Item, Kind, Literal, Selection};
use crate::limits::{EXPRESSION_DEPTH, EXPRESSION_LENGTH};
use crate::source::{Problems, without_position};
use crate::types::RESERVED;

/// The symbols that start an expression, as messages list them.
const OPENERS: &str = "'[', '{', '(', '.', '-', '!'";
/// How the lists of expected tokens end wherever an expression may start.
const OPERANDS: &str = "'true', 'false', 'null', NUM_FLOAT, NUM_INT, NUM_UINT, STRING, BYTES, IDENTIFIER";

/// Why parsing stopped.
enum Stop {
    /// A problem has been recorded.
    Reported,
    TooDeep,
    TooHigh,
}

type Parsed<T = Expr> = Result<T, Stop>;

struct Parser<'s> {
    tokens: Vec<Token<'s>>,
    position: usize,
    depth: usize,
    /// Whether `cel.bind` is a macro.
    bindings: bool,
    problems: Problems,
}

pub(crate) fn parse(source: &str, bindings: bool) -> Result<Expr, CompileError> {
    let size = source.chars().count();
    if size > EXPRESSION_LENGTH {
        let message = format!("expression code point size exceeds limit: size: {size}, limit {EXPRESSION_LENGTH}");
        return Err(without_position(&message));
    }
    let mut problems = Problems::default();
    let tokens = lexer::tokens(source, &mut problems);
    let mut parser = Parser { tokens, position: 0, depth: 0, bindings, problems };
    let parsed = parser.expression().and_then(|expr| parser.expect("<EOF>", |_| false).map(|_| expr));
    parser.problems.into_result(source)?;
    parsed.map_err(|stop| match stop {
        Stop::TooDeep => without_position(&format!("expression recursion limit exceeded: {EXPRESSION_DEPTH}")),
        Stop::TooHigh | Stop::Reported => without_position("max recursion depth exceeded"),
    })
}

fn starts_expression(token: Token<'_>) -> bool {
    match token.class {
        Class::Symbol => matches!(token.text, "[" | "{" | "(" | "." | "-" | "!" | "true" | "false" | "null"),
        Class::End | Class::QuotedIdent => false,
        _ => true,
    }
}

/// Whether the token can come after a complete operand.
fn follows_operand(token: Token<'_>) -> bool {
    token.class == Class::End || precedence(token).is_some() || matches!(token.text, "?" | "." | "[")
}

/// How tightly a binary operator binds.
fn precedence(token: Token<'_>) -> Option<u8> {
    Some(match token.text {
        "||" => 1,
        "&&" => 2,
        "<" | "<=" | ">" | ">=" | "==" | "!=" | "in" => 3,
        "+" | "-" => 4,
        "*" | "/" | "%" => 5,
        _ => return None,
    })
}

fn bounded(expr: Expr) -> Parsed {
    if expr.height > EXPRESSION_DEPTH { Err(Stop::TooHigh) } else { Ok(expr) }
}

fn operator(name: &str, offset: usize, args: Vec<Expr>) -> Parsed {
    bounded(Expr::new(offset, Kind::Call { name: name.to_owned(), member: false, args }))
}

/// A token as syntax errors quote it.
fn quoted(token: Token<'_>) -> String {
    format!("'{}'", token.text.replace('\t', "\\t").replace('\n', "\\n").replace('\r', "\\r"))
}

impl<'s> Parser<'s> {
    fn peek(&self, ahead: usize) -> Token<'s> {
        self.tokens[(self.position + ahead).min(self.tokens.len() - 1)]
    }

    fn next(&mut self) -> Token<'s> {
        let token = self.peek(0);
        self.position += 1;
        token
    }

    fn eat(&mut self, symbol: &str) -> bool {
        let found = self.peek(0).text == symbol;
        self.position += usize::from(found);
        found
    }

    /// Reports the current token. It is skipped if the one after it `fits`; otherwise parsing stops.
    #[cold]
    fn unexpected(&mut self, expected: &str, fits: bool) -> Parsed<()> {
        let token = self.next();
        let problem = if fits { "extraneous" } else { "mismatched" };
        let message = format!("Syntax error: {problem} input {} expecting {expected}", quoted(token));
        self.problems.add(token.offset, message);
        if fits { Ok(()) } else { Err(Stop::Reported) }
    }

    /// Consumes a symbol and returns its offset. It counts as missing if the current token `may_follow` it.
    fn expect(&mut self, symbol: &str, may_follow: fn(Token<'_>) -> bool) -> Parsed<usize> {
        let token = self.peek(0);
        if token.text != symbol {
            let expected = if symbol == "<EOF>" { symbol.to_owned() } else { format!("'{symbol}'") };
            let is_superfluous = self.peek(1).text == symbol;
            if !is_superfluous && may_follow(token) {
                self.problems.add(token.offset, format!("Syntax error: missing {expected} at {}", quoted(token)));
                return Ok(token.offset);
            }
            self.unexpected(&expected, is_superfluous)?;
        }
        Ok(self.next().offset)
    }

    /// Requires the start of an expression, or one of `others`. The message lists `expected` before the operands.
    fn expect_start(&mut self, expected: &str, others: &[&str]) -> Parsed<()> {
        let fits = |token: Token<'_>| starts_expression(token) || others.contains(&token.text);
        if fits(self.peek(0)) {
            return Ok(());
        }
        self.unexpected(&format!("{{{expected}, {OPERANDS}}}"), fits(self.peek(1)))
    }

    /// Reports the tokens from `start` up to the current one.
    #[cold]
    fn no_viable_alternative(&mut self, start: usize) -> Stop {
        let seen = self.tokens.iter().take(self.position + 1).skip(start).filter(|token| token.class != Class::End);
        let text: String = seen.map(|token| token.text).collect();
        self.problems.add(self.peek(0).offset, format!("Syntax error: no viable alternative at input '{text}'"));
        Stop::Reported
    }

    /// Reports that no operand follows a unary operator.
    #[cold]
    fn missing_operand(&mut self, operator: Token<'_>) -> Stop {
        if operator.text == "-" {
            return self.no_viable_alternative(self.position - 1);
        }
        self.unexpected(&format!("{{{OPENERS}, {OPERANDS}}}"), true).err().unwrap_or(Stop::Reported)
    }

    fn expression(&mut self) -> Parsed {
        self.depth += 1;
        if self.depth > EXPRESSION_DEPTH {
            return Err(Stop::TooDeep);
        }
        let mut expr = self.binary()?;
        if self.peek(0).text == "?" {
            expr = self.conditional(expr)?;
        }
        self.depth -= 1;
        Ok(expr)
    }

    #[inline(never)]
    fn conditional(&mut self, condition: Expr) -> Parsed {
        let offset = self.next().offset;
        let chosen = self.binary()?;
        self.expect(":", starts_expression)?;
        let otherwise = self.expression()?;
        operator("_?_:_", offset, vec![condition, chosen, otherwise])
    }

    /// Parses operands and binary operators. Pending operators wait in a vector, so precedence takes no stack.
    fn binary(&mut self) -> Parsed {
        let mut pending: Vec<(Expr, Token<'s>)> = Vec::new();
        loop {
            let mut right = self.unary()?;
            let next = precedence(self.peek(0));
            while let Some((left, token)) = pending.pop_if(|(_, token)| precedence(*token) >= next) {
                right = combine(left, token, right)?;
            }
            if next.is_none() {
                return Ok(right);
            }
            pending.push((right, self.next()));
        }
    }

    fn unary(&mut self) -> Parsed {
        self.expect_start(OPENERS, &[])?;
        let (first, start) = (self.peek(0), self.position);
        if first.text == "!" || first.text == "-" && !matches!(self.peek(1).class, Class::Int | Class::Double) {
            while self.eat(first.text) {}
        }
        let count = self.position - start;
        if count > 0 && (!starts_expression(self.peek(0)) || self.peek(0).text == "!") {
            return Err(self.missing_operand(first));
        }
        let mut expr = self.primary()?;
        while matches!(self.peek(0).text, "." | "[") {
            expr = self.suffix(expr)?;
        }
        if count.is_multiple_of(2) { Ok(expr) } else { operator(&[first.text, "_"].concat(), first.offset, vec![expr]) }
    }

    /// Parses a selection, a member call or an index.
    #[inline(never)]
    fn suffix(&mut self, operand: Expr) -> Parsed {
        let (start, token) = (self.position, self.next());
        if token.text == "[" {
            self.expect_start("'[', '{', '(', '.', '-', '!', '?'", &["?"])?;
            let name = if self.eat("?") { "_[?_]" } else { "_[_]" };
            let index = self.expression()?;
            self.expect("]", follows_operand)?;
            return operator(name, token.offset, vec![operand, index]);
        }
        let selection = if self.eat("?") { Selection::Optional } else { Selection::Required };
        let field = self.field_name(start)?;
        if selection == Selection::Required && self.peek(0).text == "(" {
            return self.call(field, Some(operand));
        }
        bounded(Expr::new(token.offset, Kind::Select(Box::new(operand), field.to_owned(), selection)))
    }

    fn field_name(&mut self, start: usize) -> Parsed<&'s str> {
        match self.peek(0).class {
            Class::Ident => {}
            Class::QuotedIdent => self.problems.add(self.peek(0).offset, "unsupported syntax: '`'".to_owned()),
            _ => return Err(self.no_viable_alternative(start)),
        }
        Ok(self.next().text)
    }

    #[inline(never)]
    fn call(&mut self, name: &str, receiver: Option<Expr>) -> Parsed {
        let (offset, member) = (self.next().offset, receiver.is_some());
        let mut args = Vec::from_iter(receiver);
        self.expect_start("'[', '{', '(', ')', '.', '-', '!'", &[")"])?;
        if self.peek(0).text != ")" {
            args.push(self.expression()?);
            while self.eat(",") {
                args.push(self.expression()?);
            }
        }
        self.expect(")", follows_operand)?;
        bounded(macros::call(self, name, member, args, offset))
    }

    fn primary(&mut self) -> Parsed {
        let token = self.peek(0);
        match token.text {
            "(" => {
                self.next();
                let expr = self.expression()?;
                self.expect(")", follows_operand)?;
                Ok(expr)
            }
            "[" => self.list(),
            "{" => self.map(),
            _ if token.class == Class::Ident || token.text == "." => self.name(),
            _ => self.literal(),
        }
    }

    /// Parses an identifier, a global call or an object literal.
    #[inline(never)]
    fn name(&mut self) -> Parsed {
        let (start, offset) = (self.position, self.peek(0).offset);
        self.eat(".");
        if self.peek(0).class != Class::Ident {
            return Err(self.no_viable_alternative(start));
        }
        let mut length = 1;
        while self.peek(length).text == "." && self.peek(length + 1).class == Class::Ident {
            length += 2;
        }
        let (token, is_object) = (self.peek(0), self.peek(length).text == "{");
        self.position += if is_object { length } else { 1 };
        let name: String = self.tokens[start..self.position].iter().map(|token| token.text).collect();
        if is_object {
            return self.object(name);
        }
        if RESERVED.contains(&token.text) {
            self.problems.add(offset, format!("reserved identifier: {}", token.text));
        }
        if self.peek(0).text == "(" { self.call(&name, None) } else { Ok(Expr::new(token.offset, Kind::Ident(name))) }
    }

    /// Whether another element of a literal follows. If not, it consumes the `closer`, and a comma before it.
    fn has_element(&mut self, closer: &str, is_first: bool) -> Parsed<bool> {
        if !is_first && ![",", closer].contains(&self.peek(0).text) {
            let fits = [",", closer].contains(&self.peek(1).text);
            self.unexpected(&format!("{{'{closer}', ','}}"), fits)?;
        }
        let has_comma = self.eat(",");
        let next = self.peek(0);
        if has_comma != is_first && (starts_expression(next) || next.text == "?" || next.class == Class::QuotedIdent) {
            return Ok(true);
        }
        self.expect(closer, follows_operand).map(|_| false)
    }

    #[inline(never)]
    fn list(&mut self) -> Parsed {
        let (offset, mut items) = (self.next().offset, Vec::new());
        self.expect_start("'[', ']', '{', '(', '.', ',', '-', '!', '?'", &["]", ",", "?"])?;
        while self.has_element("]", items.is_empty())? {
            items.push(Item { optional: self.eat("?"), value: self.expression()? });
        }
        bounded(Expr::new(offset, Kind::List(items)))
    }

    #[inline(never)]
    fn map(&mut self) -> Parsed {
        let (offset, mut entries) = (self.next().offset, Vec::new());
        self.expect_start("'[', '{', '}', '(', '.', ',', '-', '!', '?'", &["}", ",", "?"])?;
        while self.has_element("}", entries.is_empty())? {
            let (optional, key) = (self.eat("?"), self.expression()?);
            self.expect(":", starts_expression)?;
            entries.push((key, Item { optional, value: self.expression()? }));
        }
        bounded(Expr::new(offset, Kind::Map(entries)))
    }

    #[inline(never)]
    fn object(&mut self, name: String) -> Parsed {
        let (offset, mut fields) = (self.next().offset, Vec::new());
        let fits = |token: Token<'_>| {
            matches!(token.class, Class::Ident | Class::QuotedIdent) || matches!(token.text, "}" | "," | "?")
        };
        if !fits(self.peek(0)) {
            self.unexpected("{'}', ',', '?', IDENTIFIER, ESC_IDENTIFIER}", fits(self.peek(1)))?;
        }
        while self.has_element("}", fields.is_empty())? {
            let optional = self.eat("?");
            let field = self.field_name(self.position)?.to_owned();
            let colon = self.expect(":", starts_expression)?;
            fields.push((colon, field, Item { optional, value: self.expression()? }));
        }
        bounded(Expr::new(offset, Kind::Object(name, fields)))
    }

    #[inline(never)]
    fn literal(&mut self) -> Parsed {
        let (start, offset) = (self.position, self.peek(0).offset);
        let sign = if self.eat("-") { "-" } else { "" };
        let token = self.peek(0);
        let digits = token.text.trim_end_matches(['u', 'U']);
        let (digits, radix) = digits.strip_prefix("0x").map_or((digits, 10), |digits| (digits, 16));
        let literal = match (token.class, sign, token.text) {
            (Class::Int, ..) => {
                i64::from_str_radix(&[sign, digits].concat(), radix).map(Literal::Int).or(Err("invalid int literal"))
            }
            (Class::Double, ..) => {
                let value = [sign, digits].concat().parse().ok().filter(|value: &f64| value.is_finite());
                value.map(Literal::Double).ok_or("invalid double literal")
            }
            (Class::Uint, "", _) => {
                u64::from_str_radix(digits, radix).map(Literal::Uint).or(Err("invalid uint literal"))
            }
            (Class::String, "", _) => {
                lexer::unquote(token).map(|text| Literal::String(String::from_utf8_lossy(&text).into()))
            }
            (Class::Bytes, "", _) => lexer::unquote(token).map(|bytes| Literal::Bytes(bytes.into())),
            (_, "", "true" | "false") => Ok(Literal::Bool(token.text == "true")),
            (_, "", "null") => Ok(Literal::Null),
            _ => return Err(self.no_viable_alternative(start)),
        };
        self.next();
        let literal = literal.unwrap_or_else(|problem| {
            self.problems.add(offset, problem.to_owned());
            Literal::Null
        });
        Ok(Expr::new(offset, Kind::Literal(literal)))
    }
}

/// Joins two operands. A chain of `&&` or of `||` stays one flat node, however long it is.
#[inline(never)]
fn combine(mut left: Expr, token: Token<'_>, right: Expr) -> Parsed {
    let decisive = match token.text {
        "||" => true,
        "&&" => false,
        "in" => return operator("@in", token.offset, vec![left, right]),
        symbol => return operator(&["_", symbol, "_"].concat(), token.offset, vec![left, right]),
    };
    match &mut left.kind {
        Kind::Logic { decisive: same, terms } if *same == decisive => {
            left.height = left.height.max(right.height + 1);
            terms.push(right);
            bounded(left)
        }
        _ => bounded(Expr::new(token.offset, Kind::Logic { decisive, terms: vec![left, right] })),
    }
}
