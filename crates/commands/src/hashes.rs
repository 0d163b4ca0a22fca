//! The commands of hashes. [`members`](crate::members) has those that other types have too, and [`expiry`] those on deadlines.

use resp::reply::Sink;
use state::{collection::Kind::Hash, kv::Key};

use crate::{
    arguments::{Args, integer},
    decimal::Decimal,
    error::{Done, Error},
    transaction::{Answer, Transaction},
};

pub(crate) mod expiry;

/// A command on a hash.
pub enum Op<'a> {
    /// Fields and their values. An [`Answer::Integer`] counts the new fields.
    Set(&'a [[&'a [u8]; 2]], Answer),
    SetIfAbsent(&'a [u8], &'a [u8]),
    Get(&'a [u8]),
    GetMany(Args<'a>),
    ValueLength(&'a [u8]),
    Add(&'a [u8], i64),
    AddFraction(&'a [u8], Decimal),
}

/// `<HSET | HMSET> key field value [field value ...]`
pub(crate) fn set<'a>(args: Args<'a>, name: &str, answer: Answer) -> Result<Op<'a>, Error> {
    let (pairs, []) = args[2..].as_chunks() else { return Err(Error::arity(name)) };
    Ok(Op::Set(pairs, answer))
}

/// `HINCRBYFLOAT key field increment`
pub(crate) fn add_fraction(args: Args<'_>) -> Result<Op<'_>, Error> {
    match Decimal::parse(args[3]).ok_or(Error::NOT_A_FLOAT)? {
        Decimal::Double(delta) if delta.is_infinite() => Err(Error::text("value is NaN or Infinity")),
        delta => Ok(Op::AddFraction(args[2], delta)),
    }
}

impl Op<'_> {
    pub(crate) fn run(&self, key: &Key, tx: &mut Transaction<'_>, reply: &mut dyn Sink) -> Done {
        let mut hash = tx.open(key, Hash)?;
        match *self {
            Self::Get(field) => reply.optional(hash.get(field)?.as_deref()),
            Self::ValueLength(field) => reply.count(hash.get(field)?.map_or(0, |value| value.len())),
            Self::GetMany(fields) => {
                reply.array(fields.len());
                for field in fields {
                    reply.optional(hash.get(field)?.as_deref());
                    tx.check_reply(reply)?;
                }
            }
            Self::Set(pairs, answer) => {
                tx.check_members(pairs.as_flattened())?;
                let before = hash.len();
                pairs.iter().try_for_each(|[field, value]| hash.set(field, value).map(drop))?;
                answer.write(Some((hash.len() - before).cast_signed()), reply);
            }
            Self::SetIfAbsent(field, value) => {
                tx.check_members(&[field, value])?;
                reply.count(hash.get(field)?.is_none() && hash.set(field, value)?);
            }
            Self::Add(field, delta) => {
                tx.check_members(&[field])?;
                let old = hash.get(field)?.map_or(Ok(0), |old| integer(&old));
                let old = old.map_err(|_| Error::text("hash value is not an integer"))?;
                let sum = old.checked_add(delta).ok_or(Error::OVERFLOW)?;
                hash.update(field, sum.to_string().as_bytes())?;
                reply.integer(sum);
            }
            Self::AddFraction(field, delta) => {
                tx.check_members(&[field])?;
                let old = Decimal::parse(hash.get(field)?.as_deref().unwrap_or(b"0"));
                let sum = old.ok_or(Error::text("hash value is not a float"))?.plus(delta).ok_or(Error::NOT_FINITE)?;
                let sum = sum.to_text();
                hash.update(field, sum.as_bytes())?;
                reply.bytes(sum.as_bytes());
            }
        }
        tx.store(key, hash, self.event())
    }

    fn event(&self) -> &'static str {
        match self {
            Self::Set(..) | Self::SetIfAbsent(..) => "hset",
            Self::Add(..) => "hincrby",
            Self::AddFraction(..) => "hincrbyfloat",
            Self::Get(_) | Self::GetMany(_) | Self::ValueLength(_) => "",
        }
    }
}
