//! `XGROUP`

use resp::reply::Sink;
use state::collection::stream::Id;

use super::{Parsed, group::Group, ids, stream::Stream};
use crate::{
    arguments::{Args, integer},
    error::{Done, Error, ErrorKind},
    options::Options,
    portion::Portion,
    transaction::Transaction,
};

/// A subcommand of `XGROUP`.
pub enum Op<'a> {
    Create { place: Place, creates_stream: bool },
    SetId(Place),
    Destroy,
    CreateConsumer(&'a [u8]),
    DeleteConsumer(&'a [u8]),
}

/// Where a group goes on.
pub struct Place {
    /// `None` is the stream's last id.
    last_id: Result<Option<Id>, Error>,
    entries_read: Option<u64>,
}

/// `XGROUP CREATE key group <id | $> [MKSTREAM] [ENTRIESREAD count]`, and `XGROUP SETID` without `MKSTREAM`
pub(crate) fn place(args: Args<'_>, creates: bool) -> Parsed<'_> {
    let (mut creates_stream, mut entries_read, mut options) = (false, None, Options::new(&args[5..]));
    while options.advance() {
        match options.name() {
            b"MKSTREAM" if creates => creates_stream = true,
            b"ENTRIESREAD" if options.has(1) => match integer(options.value()?)? {
                ..-1 => return Err(Error::text("value for ENTRIESREAD must be positive or -1")),
                count => entries_read = count.try_into().ok(),
            },
            _ => return Err(Error::subcommand(args)),
        }
    }
    let last_id = match args[4] {
        _ if args.len() > 8 => Err(Error::subcommand(args)),
        b"$" => Ok(None),
        id if creates => ids::exact(id).map(Some),
        id => ids::or_extreme(id, 0).map(Some),
    };
    let place = Place { last_id, entries_read };
    Ok(super::Op::Group(args[3], if creates { Op::Create { place, creates_stream } } else { Op::SetId(place) }))
}

impl Place {
    fn set(&self, stream: &Stream<'_>, group: &mut Group<'_>) -> Result<(), Error> {
        group.state.last_id = self.last_id.clone()?.unwrap_or(stream.counters.last_id);
        group.state.entries_read = self.entries_read;
        Ok(())
    }
}

impl Op<'_> {
    pub(super) fn run(
        &self,
        stream: &mut Stream<'_>,
        name: &[u8],
        portion: &mut Portion,
        tx: &Transaction<'_>,
        reply: &mut dyn Sink,
    ) -> Done {
        const NO_KEY: &str = "The XGROUP subcommand requires the key to exist. Note that for CREATE you may want to use the \
                              MKSTREAM option to create an empty stream automatically.";
        if !stream.exists() && !matches!(self, Self::Create { creates_stream: true, .. }) {
            return Err(Error::text(NO_KEY).into());
        }
        match *self {
            Self::Create { ref place, .. } => {
                let mut group = Group::new(name, None);
                place.set(stream, &mut group)?;
                if Group::find(stream, name)?.is_some() {
                    return Err(Error::new(ErrorKind::BusyGroup, "Consumer Group name already exists").into());
                }
                stream.announce("xgroup-create");
                group.save(stream).map(|()| reply.ok())
            }
            Self::SetId(ref place) => {
                let mut group = Group::of_key(stream, name)?;
                place.set(stream, &mut group)?;
                stream.announce("xgroup-setid");
                group.save(stream).map(|()| reply.ok())
            }
            Self::Destroy => {
                let group = Group::find(stream, name)?;
                reply.count(group.is_some());
                group.map_or(Ok(()), |group| group.destroy(stream, portion))
            }
            Self::CreateConsumer(consumer) => {
                let mut group = Group::of_key(stream, name)?;
                let is_new = group.consumer(stream, consumer)?.is_none();
                if is_new {
                    group.see(stream, consumer, tx.now_ms()?)?;
                }
                group.save(stream).map(|()| reply.count(is_new))
            }
            Self::DeleteConsumer(consumer) => {
                let mut group = Group::of_key(stream, name)?;
                group.release_all(stream, Some(consumer), portion)?;
                if portion.is_last() && group.remove_consumer(stream, consumer)? {
                    stream.announce("xgroup-delconsumer");
                }
                group.save(stream).map(|()| reply.count(portion.removed()))
            }
        }
    }
}
