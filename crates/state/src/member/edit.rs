//! The changes that one transaction makes to one collection.

use std::{borrow::Cow, fmt, iter, mem};

use serde::{Deserialize, Deserializer, Serialize, de::Error};

use super::{Gaps, Kind, packed};

/// Changes of members, in the order in which they take effect. It is valid only under the condition that the collection
/// is the one that the proposer has read. The order of the fields is the format of the log.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Edit {
    /// The collection's type.
    pub kind: Kind,
    /// Whether the changes begin with an empty collection, which replaces whatever the key holds.
    pub is_new: bool,
    /// The position of a list's first element after the changes, or the number of a stream's entries.
    pub first: i64,
    /// The bytes of the members after the changes. Only the leader's check of free memory uses it.
    pub bytes_after: u64,
    /// Each change as a name and an [`Update`].
    #[serde(with = "serde_bytes")]
    changes: Vec<u8>,
    #[serde(skip)]
    has_deadlines: bool,
    #[serde(skip)]
    has_gaps: bool,
    /// The names of the keyspace notifications that announce the changes, separated by spaces. They are no part of the
    /// state, and need feature level 7.
    #[serde(skip)]
    pub events: Cow<'static, str>,
}

/// What happens to one member. The order of the variants is the format of the log.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) enum Update<'a> {
    Remove,
    Set(&'a [u8]),
    /// A hash's field gets this deadline in the state's time, or none. Both other variants end its deadline.
    Deadline(Option<u64>),
    /// A large list gets these [`Gaps`], in postcard. The change has no name.
    Gaps(&'a [u8]),
}

impl Edit {
    /// An edit without changes.
    pub fn new(kind: Kind, is_new: bool) -> Self {
        Self {
            kind,
            is_new,
            first: 0,
            bytes_after: 0,
            changes: Vec::new(),
            has_deadlines: false,
            has_gaps: false,
            events: Cow::Borrowed(""),
        }
    }

    /// Whether it has no change.
    pub fn is_empty(&self) -> bool {
        self.changes.is_empty()
    }

    /// Whether it only deletes its key, and announces how the last members went.
    pub(crate) fn is_delete(&self) -> bool {
        self.is_new && self.is_empty() && !self.events.is_empty()
    }

    /// Whether it removes members, and sets no more than a stream's counters.
    pub(crate) fn frees_space(&self) -> bool {
        const SET_BYTES_MAX: usize = 256;
        let set_bytes: usize = self.changes().filter_map(|(name, value)| Some(name.len() + value?.len())).sum();
        self.is_empty() || (set_bytes <= SET_BYTES_MAX && self.changes().any(|(_, value)| value.is_none()))
    }

    /// The size of the changes. It is at least the bytes by which they raise the usage.
    pub fn weight_bytes(&self) -> usize {
        self.changes.len()
    }

    /// Appends the changes of a later edit, which does not begin a new collection.
    pub fn append(&mut self, mut later: Self) {
        self.changes.append(&mut later.changes);
        self.has_deadlines |= later.has_deadlines;
        self.has_gaps |= later.has_gaps;
        (self.first, self.bytes_after) = (later.first, later.bytes_after);
    }

    /// Adds a change. [`Members::change`](crate::collection::Members::change) also makes it visible to the proposer's reads.
    pub fn push(&mut self, name: &[u8], value: Option<&[u8]>) {
        self.changes.reserve(name.len() + value.map_or(0, <[u8]>::len) + packed::OVERHEAD_BYTES);
        packed::push(&mut self.changes, name);
        self.changes.push(value.is_some().into());
        if let Some(value) = value {
            packed::push(&mut self.changes, value);
        }
    }

    /// Adds the change of a field's deadline.
    pub fn push_deadline(&mut self, name: &[u8], at_ms: Option<u64>) {
        packed::push(&mut self.changes, name);
        self.changes = postcard::to_extend(&Update::Deadline(at_ms), mem::take(&mut self.changes))
            .expect("numbers always serialize");
        self.has_deadlines = true;
    }

    /// Adds the change of a list's gaps.
    pub fn push_gaps(&mut self, gaps: &Gaps) {
        let gaps = postcard::to_stdvec(gaps).expect("numbers always serialize");
        self.changes = postcard::to_extend(&(&[0_u8; 0][..], Update::Gaps(&gaps)), mem::take(&mut self.changes))
            .expect("bytes always serialize");
        self.has_gaps = true;
    }

    /// An edit that only names the same members. `None` if other members get another dense position too.
    pub(crate) fn without_values(&self) -> Option<Self> {
        let mut names = Self::new(self.kind, self.is_new);
        self.updates().for_each(|(name, _)| names.push(name, None));
        (!self.has_gaps).then_some(names)
    }

    /// The changes of values, in order. A removal has none.
    pub fn changes(&self) -> impl Iterator<Item = (&[u8], Option<&[u8]>)> {
        self.updates().filter_map(|(name, update)| match update {
            Update::Remove => Some((name, None)),
            Update::Set(value) => Some((name, Some(value))),
            Update::Deadline(_) | Update::Gaps(_) => None,
        })
    }

    pub(crate) fn updates(&self) -> impl Iterator<Item = (&[u8], Update<'_>)> {
        let mut rest = &self.changes[..];
        iter::from_fn(move || {
            let name = packed::take(&mut rest)?;
            let update = match rest.split_off_first()? {
                0 => Update::Remove,
                1 => Update::Set(packed::take(&mut rest)?),
                3 => Update::Gaps(packed::take(&mut rest)?),
                _ => {
                    let (at_ms, after) = postcard::take_from_bytes(rest).ok()?;
                    rest = after;
                    Update::Deadline(at_ms)
                }
            };
            Some((name, update))
        })
    }

    /// Decodes an edit, and refuses changes that are cut off or do not fit its kind.
    pub(crate) fn decode<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Box<Self>, D::Error> {
        let mut edit = Box::<Self>::deserialize(deserializer)?;
        let mut rest = &edit.changes[..];
        while !rest.is_empty() {
            let ((name, update), after): ((&[u8], Update<'_>), _) =
                postcard::take_from_bytes(rest).map_err(D::Error::custom)?;
            let value = if let Update::Set(value) = update { Some(value) } else { None };
            edit.has_deadlines |= matches!(update, Update::Deadline(_));
            edit.has_gaps |= matches!(update, Update::Gaps(_));
            let fits = match edit.kind {
                kind if let Update::Gaps(gaps) = update => {
                    kind == Kind::List && postcard::from_bytes::<Gaps>(gaps).is_ok()
                }
                Kind::Hash => true,
                _ if edit.has_deadlines => false,
                Kind::Set => value.is_none_or(<[u8]>::is_empty),
                Kind::SortedSet => value.is_none_or(|score| score.len() == size_of::<u64>()),
                Kind::List => name.len() == size_of::<i64>(),
                Kind::Stream => value.is_none_or(|value| super::stream::Part::decode(name, value).is_some()),
            };
            if !fits {
                return Err(D::Error::custom("a member does not fit its collection"));
            }
            rest = after;
        }
        Ok(edit)
    }
}

impl fmt::Debug for Edit {
    /// Prints no member, because tenants' data must not reach a log.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Edit({}, {} bytes)", self.kind.name(), self.changes.len())
    }
}
