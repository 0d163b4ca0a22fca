//! `cjson.decode`. Values are created directly in the Lua heap, where the memory limit applies.

use mlua::{IntoLua, MultiValue, Table, Value};

use super::{
    DECODE_INVALID_NUMBERS, DECODE_MAX_DEPTH, ON, check_depth, expect_one_argument,
    tokens::{Token, Tokens},
};
use crate::host::{Arguments, Failure, Result};

pub(super) fn decode(args: &Arguments<'_>) -> Result<MultiValue> {
    expect_one_argument(args)?;
    let text = args.string(1)?;
    let text = text.as_bytes();
    if let [0, _, ..] | [_, 0, ..] = text[..] {
        return Err(Failure::library("JSON parser does not support UTF-16 or UTF-32"));
    }
    let tokens = Tokens::new(args, &text, DECODE_INVALID_NUMBERS.get(args)? == ON);
    let mut decoder = Decoder { args, tokens, token: Token::End, depth_max: DECODE_MAX_DEPTH.get_depth(args)? };
    decoder.advance()?;
    let value = decoder.value(0)?;
    if decoder.token != Token::End {
        return Err(decoder.unexpected("the end"));
    }
    args.results(value)
}

struct Decoder<'a> {
    args: &'a Arguments<'a>,
    tokens: Tokens<'a>,
    /// The next token to be parsed.
    token: Token,
    depth_max: usize,
}

impl Decoder<'_> {
    fn advance(&mut self) -> Result<()> {
        self.args.limits.check()?;
        self.token = self.tokens.read()?;
        Ok(())
    }

    /// Skips the next token if it is `token`.
    fn accept(&mut self, token: &Token) -> Result<bool> {
        if self.token == *token { self.advance().map(|()| true) } else { Ok(false) }
    }

    fn expect(&mut self, token: &Token, name: &str) -> Result<()> {
        if self.accept(token)? { Ok(()) } else { Err(self.unexpected(name)) }
    }

    fn unexpected(&self, expected: &str) -> Failure {
        let (found, position) = (self.token.name(), self.tokens.position());
        Failure::library(format!("Expected {expected} but found {found} at character {position}"))
    }

    fn value(&mut self, depth: usize) -> Result<Value> {
        match self.token {
            Token::ArrayBegin => self.array(depth + 1),
            Token::ObjectBegin => self.object(depth + 1),
            _ => self.scalar(),
        }
    }

    fn scalar(&mut self) -> Result<Value> {
        let Token::Scalar(value) = &self.token else { return Err(self.unexpected("value")) };
        let value = value.clone();
        self.advance()?;
        Ok(value)
    }

    /// Consumes the opening bracket of an array or object, checks the nesting depth, and creates the table.
    fn begin(&mut self, depth: usize) -> Result<Table> {
        if depth > self.depth_max {
            let position = self.tokens.position();
            return Err(Failure::library(format!(
                "Found too many nested data structures ({depth}) at character {position}"
            )));
        }
        check_depth(self.args, depth)?;
        self.advance()?;
        Ok(self.args.lua.create_table()?)
    }

    fn array(&mut self, depth: usize) -> Result<Value> {
        let (table, mut count) = (self.begin(depth)?, 0);
        while !self.accept(&Token::ArrayEnd)? {
            if count > 0 {
                self.expect(&Token::Comma, "comma or array end")?;
            }
            count += 1;
            set(&table, count, self.value(depth))?;
        }
        Ok(Value::Table(table))
    }

    fn object(&mut self, depth: usize) -> Result<Value> {
        let (table, mut is_first) = (self.begin(depth)?, true);
        while let Some(key) = self.key(is_first)? {
            is_first = false;
            set(&table, key, self.value(depth))?;
        }
        Ok(Value::Table(table))
    }

    /// Parses an object's next key and its colon, and returns the key. Returns `None` at the closing brace.
    fn key(&mut self, is_first: bool) -> Result<Option<Value>> {
        if self.accept(&Token::ObjectEnd)? {
            return Ok(None);
        }
        if !is_first {
            self.expect(&Token::Comma, "comma or object end")?;
        }
        if !matches!(self.token, Token::Scalar(Value::String(_))) {
            return Err(self.unexpected("object key string"));
        }
        let key = self.scalar()?;
        self.expect(&Token::Colon, "colon")?;
        Ok(Some(key))
    }
}

/// Stores an element in a table. This is a separate function to keep the stack frames of the recursion small.
fn set(table: &Table, key: impl IntoLua, value: Result<Value>) -> Result<()> {
    Ok(table.raw_set(key, value?)?)
}
