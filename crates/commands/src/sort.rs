//! `SORT` and `SORT_RO`.

use std::ops::Range;

use resp::reply::Sink;
use state::{
    collection::{Kind, Score},
    kv::Key,
};

use crate::{
    arguments::{Args, double, integer},
    collection::{Collection, Walk, skip},
    error::{Abort, Done, Error, ErrorKind},
    lists::End,
    options::Options,
    sorted_sets::spans::Span,
    transaction::Transaction,
};

/// The bytes that an element counts beside itself and its weight.
const ELEMENT_BYTES: usize = 24;

/// The options of `SORT`.
#[derive(Default)]
pub struct Sort<'a> {
    by: Option<&'a [u8]>,
    /// Whether a `BY` has no `*`, which keeps the collection's own order.
    keeps_order: bool,
    gets: Vec<&'a [u8]>,
    offset: usize,
    count: Option<usize>,
    is_descending: bool,
    is_alphabetic: bool,
    /// The key after `STORE`, and its position among the arguments.
    target: Option<(&'a [u8], usize)>,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Weight {
    Missing,
    Number(Score),
    Text(Vec<u8>),
}

impl<'a> Sort<'a> {
    /// `SORT key [BY pattern] [LIMIT offset count] [GET pattern ...] [ASC | DESC] [ALPHA] [STORE destination]`, and `SORT_RO`
    pub(crate) fn parse(args: Args<'a>, may_store: bool) -> Result<Self, Error> {
        let (mut sort, mut options) = (Self::default(), Options::new(&args[2..]));
        while options.advance() {
            match options.name() {
                b"ASC" => sort.is_descending = false,
                b"DESC" => sort.is_descending = true,
                b"ALPHA" => sort.is_alphabetic = true,
                b"LIMIT" if options.has(2) => {
                    sort.offset = integer(options.value()?)?.max(0) as usize;
                    sort.count = integer(options.value()?)?.try_into().ok();
                }
                b"STORE" if may_store => sort.target = Some((options.value()?, args.len() - options.rest.len() - 1)),
                b"BY" => sort.keeps_order |= !sort.by.insert(options.value()?).contains(&b'*'),
                b"GET" => sort.gets.push(options.value()?),
                _ => return Err(Error::SYNTAX),
            }
        }
        Ok(sort)
    }

    pub(crate) fn target_position(args: Args<'_>) -> Option<Range<usize>> {
        Sort::parse(args, true).ok()?.target.map(|(_, at)| at..at + 1)
    }

    pub(crate) fn run(&self, key: &Key, tx: &mut Transaction<'_>, reply: &mut dyn Sink) -> Done {
        if self.by.iter().chain(&self.gets).any(|it| it.contains(&b'*')) && !tx.context.caller.rights.may_read(b"") {
            return Err(Error::new(
                ErrorKind::NotPermitted,
                "BY and GET of SORT need an API key that may read all keys",
            )
            .into());
        }
        let (source, gets) =
            (tx.any_collection(key, Kind::List)?, if self.gets.is_empty() { &[&b"#"[..]] } else { &self.gets[..] });
        let elements = self.page(&source, tx)?;
        let length = elements.len() * gets.len();
        let wanted = elements.iter().flat_map(|(_, element)| gets.iter().map(move |pattern| (pattern, element)));
        let Some((target, _)) = self.target else {
            reply.array(length);
            for (pattern, element) in wanted {
                reply.optional(look_up(pattern, element, tx)?.as_deref());
                tx.check_reply(reply)?;
            }
            return Ok(());
        };
        let mut list = tx.new_collection(Kind::List)?;
        for (pattern, element) in wanted {
            list.push(End::Right, &look_up(pattern, element, tx)?.unwrap_or_default())?;
        }
        tx.replace(&tx.key(target)?, list, None, "sortstore").map(|()| reply.count(length))
    }

    /// The elements within `LIMIT`, in the order of the result. Equal weights are ordered by their elements.
    fn page(&self, source: &Collection<'_>, tx: &mut Transaction<'_>) -> Result<Vec<(Weight, Vec<u8>)>, Abort> {
        let length = source.len() as usize;
        let start = self.offset.min(length);
        let end = start.saturating_add(self.count.unwrap_or(usize::MAX)).min(length);
        // Like Redis, this sorts a set for `STORE` and for scripts. It also sorts a small one, which costs next to nothing.
        let sorts_set = || self.target.is_some() || tx.context.work.is_in_script() || source.members.is_inline();
        let (members, is_reversed): (Walk<'_>, _) = match source.kind() {
            Kind::Hash | Kind::Stream => return Err(Error::WRONG_TYPE.into()),
            kind if !self.keeps_order || (kind == Kind::Set && sorts_set()) => {
                let mut all = self.sorted(source, tx)?;
                all.truncate(end);
                all.drain(..start);
                return Ok(all);
            }
            _ if start == end => return Ok(Vec::new()),
            Kind::List if self.is_descending => (source.elements((length - end) as u64..(length - start) as u64), true),
            Kind::List => (source.elements(start as u64..end as u64), false),
            Kind::SortedSet => (source.span(&Span::Ranks(start as i64, end as i64 - 1), self.is_descending)?, false),
            // A set has no order that `DESC` could reverse.
            Kind::Set if let Some(all) = source.compact()? => {
                (Box::new(all.into_iter().take(end).skip(start).map(Ok)), false)
            }
            Kind::Set => (Box::new(skip(source.all(), start as u64)?.take(end - start)), false),
        };
        let mut page = self.weighed(source, members, tx)?;
        if is_reversed {
            page.reverse();
        }
        Ok(page)
    }

    fn sorted(&self, source: &Collection<'_>, tx: &mut Transaction<'_>) -> Result<Vec<(Weight, Vec<u8>)>, Abort> {
        let mut elements = self.weighed(source, source.all(), tx)?;
        elements.sort_unstable_by(|one, other| {
            source.work.tick();
            one.cmp(other)
        });
        if self.is_descending {
            elements.reverse();
        }
        Ok(elements)
    }

    fn weighed(
        &self,
        source: &Collection<'_>,
        members: Walk<'_>,
        tx: &mut Transaction<'_>,
    ) -> Result<Vec<(Weight, Vec<u8>)>, Abort> {
        let (mut elements, mut bytes) = (Vec::new(), 0);
        for member in members {
            let element = member.map(|it| if source.kind() == Kind::List { it.value } else { it.name })?.into_owned();
            let weight = self.weigh(&element, tx)?;
            bytes += ELEMENT_BYTES + element.len() + if let Weight::Text(text) = &weight { text.len() } else { 0 };
            if bytes > tx.reply_bytes_max() {
                return Err(Error::too_large("the elements to sort are over 16 MiB: keep them in a sorted set").into());
            }
            elements.push((weight, element));
        }
        Ok(elements)
    }

    fn weigh(&self, element: &[u8], tx: &mut Transaction<'_>) -> Result<Weight, Abort> {
        if self.keeps_order || (self.is_alphabetic && self.by.is_none()) {
            return Ok(Weight::Missing);
        }
        let number = match look_up(self.by.unwrap_or(b"#"), element, tx)? {
            text if self.is_alphabetic => return Ok(text.map_or(Weight::Missing, Weight::Text)),
            Some(text) => double(&text),
            None => Some(0.0),
        };
        Ok(Weight::Number(Score::new(number.ok_or(Error::text("One or more scores can't be converted into double"))?)))
    }
}

/// The element for `#`. Otherwise the string, or after `->` the field of a hash, whose key has the element in place of `*`.
fn look_up(pattern: &[u8], element: &[u8], tx: &mut Transaction<'_>) -> Result<Option<Vec<u8>>, Abort> {
    tx.context.work.item(pattern.len() + element.len())?;
    tx.check_size()?;
    let Some(star) = pattern.iter().position(|byte| *byte == b'*') else {
        return Ok((pattern == b"#").then(|| element.to_vec()));
    };
    let (before, after) = (&pattern[..star], &pattern[star + 1..]);
    let arrow = after.windows(3).position(|bytes| bytes.starts_with(b"->"));
    let Ok(key) = tx.key(&[before, element, &after[..arrow.unwrap_or(after.len())]].concat()) else { return Ok(None) };
    let Some(entry) = tx.get(&key)? else { return Ok(None) };
    Ok(match (arrow, entry.members().map(|members| members.summary().kind)) {
        (None, None) => Some(entry.value().to_vec()),
        (Some(at), Some(Kind::Hash)) => tx.open(&key, Kind::Hash)?.get(&after[at + 2..])?.map(Into::into),
        _ => None,
    })
}
