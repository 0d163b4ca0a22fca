//! Runs the transcripts. Those in `tests/scripts/both` apply to both stores, and the others to one. Each command is
//! its own log entry and transaction. After each, the usage accounting is checked against a scan of all rows.
//!
//! Scope ids, API key ids and secret hashes are derived from names. `scope`, `quota` and `end` issue the commands that
//! each store needs for the same effect, so that transcripts can be shared.

use std::{collections::BTreeMap, error::Error, fmt::Write as _, fs, path::Path};

use goldenscript::{ArgumentConsumer, Context};
use state::{
    apply::{Payload, StateMachine},
    command::{
        Accessed, Admin, AdminOnce, Atomic, Batch, Cleanup, Command, Condition, Counter, Evict, Eviction, Expire,
        Fence, Flush, KeyRef, Mode, Once, Reclaim, Registry, Seed, Write, Writes,
    },
    ids::{ApiKeyId, NodeId, Position, ScopeId, Slot, Store},
    kv::{Page, PageStart},
    labels::DeclaredAlias,
    limits::{Limit, Limits},
    listing::{Budget, Listed, Listing, Range},
    revocation::EndedAliases,
    space::Space,
    tenant::{Alias, Tenant},
};
use storage::{Engine, KeyRange, Read};

use crate::{
    host::{DiskHost, Host, MemoryHost, PlainHost},
    words::*,
};

type Answer = Result<String, Box<dyn Error>>;

#[test]
fn values_on_the_plain_engine() {
    run_all::<PlainHost>(Store::Values);
}

#[test]
fn cache_on_the_plain_engine() {
    run_all::<PlainHost>(Store::Cache);
}

#[test]
fn values_on_the_memory_engine() {
    run_all::<MemoryHost>(Store::Values);
}

#[test]
fn cache_on_the_memory_engine() {
    run_all::<MemoryHost>(Store::Cache);
}

#[test]
fn values_on_the_disk_engine() {
    run_all::<DiskHost>(Store::Values);
}

#[test]
fn cache_on_the_disk_engine() {
    run_all::<DiskHost>(Store::Cache);
}

fn run_all<H: Host>(store: Store) {
    let own = match store {
        Store::Values => "values",
        Store::Cache => "cache",
    };
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/scripts");
    for dir in ["both", own] {
        let mut scripts: Vec<_> = fs::read_dir(root.join(dir)).unwrap().map(|entry| entry.unwrap().path()).collect();
        scripts.sort();
        assert!(!scripts.is_empty());
        for script in scripts {
            goldenscript::run(&mut Runner::<H>::new(store), script).unwrap();
        }
    }
}

struct Runner<H: Host> {
    host: H,
    machine: StateMachine<H::Engine>,
    store: Store,
    /// The cache's quotas, which its leader would stamp into the commands.
    quotas: BTreeMap<ScopeId, u64>,
    position: Position,
    time_unix_ms: u64,
    /// What `list` has seen, for `guarded`.
    listing: Option<Listing>,
}

impl<H: Host> goldenscript::Runner for Runner<H> {
    type Command = goldenscript::Command;

    fn run(&mut self, command: &goldenscript::Command, _: &Context) -> Answer {
        let mut args = command.consume_args();
        let output = match command.name.as_str() {
            "set" | "setnx" | "cas" | "delete" | "bump" | "touch" | "write" | "transact" | "execute" | "pipeline"
            | "guarded" => self.data(&command.name, &mut args),
            "list" => self.list(&mut args),
            "admin-records" => Ok(self.machine.engine().view().scan(KeyRange::prefix(&[0x20])).count().to_string()),
            "expire" => self.expire(&mut args),
            "fill" => self.fill(&mut args),
            "flush" => {
                let scope = scope(positional(&mut args)?);
                let api_key = args.take_key("by").map_or(ApiKeyId::ROOT, api_key);
                let control_index = args.take_key("at").unwrap_or("0").parse()?;
                self.apply(Command::Flush(Flush { scope, api_key, control_index, space: Space::HOME, once: None }))
            }
            "seen" => {
                let scope = scope(positional(&mut args)?);
                let keys = std::iter::from_fn(|| args.next_pos()).map(parse_key).collect();
                self.apply(Command::Accessed(Accessed { scope, keys }))
            }
            "evict" => {
                let (scope, bytes) = (scope(positional(&mut args)?), positional(&mut args)?.parse()?);
                let spared = std::iter::from_fn(|| args.next_pos()).map(parse_key).collect();
                let step = Evict { scope, bytes, spared };
                self.apply(match args.take_key("at") {
                    Some(at) => Command::Reclaim(Reclaim { step, control_index: at.parse()? }),
                    None => Command::Evict(step),
                })
            }
            "get" | "ls" | "usage" | "totals" | "rows" => self.query(&command.name, &mut args),
            "scope" | "quota" | "end" => self.tenant(&command.name, &mut args),
            "create-key" | "delete-key" | "set-limits" | "create-alias" | "delete-alias" | "grant" | "set-rights"
            | "rotate" | "set-expiry" | "declare" | "label" | "declare-alias" => self.admin(&command.name, &mut args),
            "may" | "caller" | "entity" | "entity-by-alias" | "entities" | "deletions" | "labelled" => {
                self.control_query(&command.name, &mut args)
            }
            "close" | "purge" | "finish" => self.cleanup(&command.name, &mut args),
            "fence" => {
                let (scope, at) = (scope(positional(&mut args)?), positional(&mut args)?);
                self.apply(Command::Fence(Fence { scope, control_index: at.parse()? }))
            }
            "register" | "reset" | "registry" => self.registry(&command.name, &mut args),
            "blank" | "membership" | "position" | "time" | "applied" => self.log(&command.name, &mut args),
            "reopen" | "snapshot" => self.move_house(&command.name),
            other => Err(format!("no command {other}").into()),
        }?;
        args.reject_next()?;
        Ok(output)
    }

    fn end_command(&mut self, _: &goldenscript::Command, _: &Context) -> Answer {
        let recount = self.machine.reader().recount()?;
        let applied = self.machine.applied();
        assert_eq!(recount.state_hash, applied.state_hash);
        assert_eq!(recount.totals, applied.totals);
        Ok(String::new())
    }
}

impl<H: Host> Runner<H> {
    fn new(store: Store) -> Self {
        let host = H::new();
        let machine = host.open(store);
        let position = Position { term: 1, index: 0 };
        Self { host, machine, store, quotas: BTreeMap::new(), position, time_unix_ms: 0, listing: None }
    }

    fn data(&mut self, name: &str, args: &mut ArgumentConsumer<'_>) -> Answer {
        let scope = scope(positional(args)?);
        let writes = match name {
            "set" | "setnx" => {
                let condition = if name == "set" { condition(args)? } else { Condition::Absent };
                vec![put_with(args, condition)?]
            }
            "cas" => {
                let condition = condition(args)?;
                vec![put_with(args, condition)?]
            }
            "delete" => {
                let condition = condition(args)?;
                vec![Write::Delete { key: parse_key(positional(args)?), condition }]
            }
            "touch" => {
                let condition = condition(args)?;
                let ttl_ms = args.take_key("ttl").map(str::parse).transpose()?;
                vec![Write::Touch { key: parse_key(positional(args)?), condition, ttl_ms }]
            }
            "bump" => {
                let (condition, ttl_ms) = (condition(args)?, args.take_key("ttl").map(str::parse).transpose()?);
                let (key, delta) = (positional(args)?, positional(args)?);
                vec![if condition == Condition::Always && ttl_ms.is_none() {
                    bump(key, delta)?
                } else {
                    Write::Add {
                        key: parse_key(key),
                        delta: delta.parse()?,
                        counter: Counter::Clamped { condition, ttl_ms },
                    }
                }]
            }
            _ => std::iter::from_fn(|| args.next_pos()).map(parse_write).collect::<Result<_, _>>()?,
        };
        let quota_bytes = self.quotas.get(&scope).copied();
        let api_key = args.take_key("by").map_or(ApiKeyId::ROOT, api_key);
        let control_index = args.take_key("at").map_or(Ok(0), str::parse)?;
        let once = args.take_key("once").map(|name| Once::new(name.as_bytes(), &writes));
        let eviction = match args.take_key("room") {
            None => Eviction::Off,
            Some("age") => Eviction::ByUseAndAge,
            Some(_) => Eviction::ByUse,
        };
        let options = Atomic { once, eviction, reports_absence: true, ..Atomic::default() };
        let mode = match name {
            "transact" => Mode::Atomic(Atomic::default()),
            "execute" => Mode::Atomic(options),
            "guarded" => {
                let listing = self.listing.clone().ok_or("nothing is listed")?;
                Mode::Atomic(Atomic { listing: Some(Box::new(listing)), ..options })
            }
            "pipeline" => Mode::Independent(eviction),
            _ => Mode::Plain,
        };
        self.apply(Command::Writes(Writes { scope, api_key, control_index, quota_bytes, writes: writes.into(), mode }))
    }

    /// Sets a number of keys, named by zero-padded numbers of `digits` bytes.
    fn fill(&mut self, args: &mut ArgumentConsumer<'_>) -> Answer {
        let (scope, count): (_, usize) = (scope(positional(args)?), positional(args)?.parse()?);
        let digits: usize = args.take_key("digits").unwrap_or("6").parse()?;
        let put = |n: usize| {
            let number = n.to_string();
            let key = state::kv::Key::new("0".repeat(digits - number.len()) + &number, usize::MAX).unwrap();
            Write::put(key, state::kv::Value::new("", 0).unwrap(), Condition::Always)
        };
        let writes: Vec<_> = (0..count).map(put).collect();
        self.apply(Command::Writes(Writes {
            scope,
            api_key: ApiKeyId::ROOT,
            control_index: 0,
            quota_bytes: None,
            writes: writes.into(),
            mode: Mode::Plain,
        }))
    }

    /// Lists pages, each as `prefix,after,last`, or counts.
    fn list(&mut self, args: &mut ArgumentConsumer<'_>) -> Answer {
        let (scope, mut listed) = (scope(positional(args)?), Listed::default());
        while let Some(page) = args.next_pos() {
            match page.split(',').collect::<Vec<_>>()[..] {
                ["count"] => listed.note_count(),
                ["much"] => listed.note_page(Range { prefix: vec![b'x'; 1 << 20], after: Vec::new(), last: None }),
                [prefix, after, last] => listed.note_page(Range {
                    prefix: prefix.into(),
                    after: after.into(),
                    last: (!last.is_empty()).then(|| last.into()),
                }),
                _ => return Err("no page".into()),
            }
        }
        let budget = args.take_key("bulk").map_or(Budget::Normal, |_| Budget::Bulk);
        Ok(match self.listing.insert(self.machine.reader().listing(scope, listed, self.time_unix_ms, budget)?) {
            Listing::BulkKeys { ranges, count, .. } => format!("bulk ranges={} count={count:?}", ranges.len()),
            Listing::Keys { ranges, count, .. } => format!("ranges={} count={count:?}", ranges.len()),
            other @ Listing::Revision(_) => format!("{other:?}"),
        })
    }

    /// Removes expired keys, as the leader does when they are due.
    fn expire(&mut self, args: &mut ArgumentConsumer<'_>) -> Answer {
        let keys_max = args.take_key("keys").unwrap_or("100").parse()?;
        let due = self.machine.reader().expiries_due(Slot::FIRST, self.time_unix_ms)?;
        if due.from.is_none() {
            return Ok("none".into());
        }
        let steps = due.scopes.into_iter().map(|(scope, slot)| {
            let done = self.apply(Command::Expire(Expire { scope, slot, keys_max }))?;
            Ok(format!("{}: {done}", name_of(scope.0)))
        });
        Ok(steps.collect::<Result<Vec<_>, Box<dyn Error>>>()?.join("\n"))
    }

    fn query(&mut self, name: &str, args: &mut ArgumentConsumer<'_>) -> Answer {
        let reader = self.machine.reader();
        if name == "totals" {
            let totals = reader.totals()?;
            return Ok(format!("bytes={} keys={}", totals.bytes, totals.keys));
        }
        let scope = scope(positional(args)?);
        match name {
            "get" => Ok(match reader.get(scope, &parse_key(positional(args)?))? {
                Some(stored) => {
                    format!("{:?} revision={}", String::from_utf8_lossy(stored.value()), stored.revision())
                }
                None => "none".into(),
            }),
            "ls" => {
                let start = match (args.take_key("after"), args.take_key("offset")) {
                    (Some(after), _) => PageStart::After(after.into()),
                    (None, offset) => PageStart::Offset(offset.unwrap_or("0").parse()?),
                };
                let limit = args.take_key("limit").unwrap_or("100").parse()?;
                let page = Page::new(args.take_key("prefix").unwrap_or(""), start, limit).ok_or("no such page")?;
                let keys: Vec<_> = reader.keys(scope, &page).collect::<Result<_, _>>()?;
                let keys: Vec<_> = keys.iter().map(|key| String::from_utf8_lossy(key.as_bytes())).collect();
                Ok(format!("{keys:?}"))
            }
            "usage" => Ok(format!("{:?}", reader.usage(scope)?)),
            _ => {
                let id = scope.0.as_bytes();
                let names = |row: &[u8]| row.windows(id.len()).any(|window| window == id);
                let rows = self.host.engine().view();
                let left = rows.scan(KeyRange::prefix(&[])).map(Result::unwrap);
                Ok(format!("{}", left.filter(|(key, value)| names(key) || names(value)).count()))
            }
        }
    }

    fn tenant(&mut self, name: &str, args: &mut ArgumentConsumer<'_>) -> Answer {
        let tenant = positional(args)?;
        let quota: Option<u64> = args.take_key("quota").map(str::parse).transpose()?;
        match (self.store, name) {
            (Store::Values, "scope") => self.apply(create_key(tenant, tenant, limits(quota), None)),
            (Store::Values, "quota") => {
                let patch = Limits::default().with(Limit::BytesOnDisk, quota);
                self.apply(Command::Admin(Admin::SetLimits(KeyRef::Id(api_key(tenant)), patch.into(), 0)))
            }
            (Store::Values, _) => {
                self.apply(Command::Admin(Admin::DeleteKey(KeyRef::Id(api_key(tenant)))))?;
                Ok("ended".into())
            }
            (Store::Cache, "scope" | "quota") => {
                self.quotas.insert(scope(tenant), limits(quota)[Limit::BytesOnDisk]);
                self.entry(Payload::Blank)?; // so that positions are the same too
                Ok("Accepted".into())
            }
            (Store::Cache, _) => {
                self.apply(Command::Cleanup(Cleanup::CloseScope(scope(tenant))))?;
                Ok("ended".into())
            }
        }
    }

    fn admin(&mut self, name: &str, args: &mut ArgumentConsumer<'_>) -> Answer {
        let first = positional(args)?;
        let admin = match name {
            "create-key" => {
                let expires = args.take_key("expires").map(str::parse).transpose()?;
                let hash_of = args.take_key("hash").unwrap_or(first);
                let scope_of = args.take_key("scope").unwrap_or(first);
                let new = Tenant::new(api_key(first), hash(hash_of), first.to_owned(), limits(None));
                Admin::CreateKey(Tenant { expires_at_unix_ms: expires, ..new }.into(), scope(scope_of))
            }
            "grant" => {
                let alias = positional(args)?;
                let name = args.take_key("name").map(str::to_owned);
                let alias =
                    Alias { id: api_key(alias), hash: hash(alias), name, rights: rights(args), is_declared: false };
                Admin::CreateAlias(KeyRef::Hash(hash(first)), alias.into())
            }
            "declare" => {
                let (label, hash) = (Some(positional(args)?.to_owned()), hash(args.take_key("hash").unwrap_or(first)));
                let new = Tenant::new(api_key(first), hash, first.to_owned(), limits(None));
                Admin::CreateKey(Tenant { label, rights: rights(args), ..new }.into(), scope(first))
            }
            "label" => {
                Admin::SetLabel { key: key_ref(first), label: positional(args)?.to_owned(), name: first.to_owned() }
            }
            "declare-alias" => {
                let (name, id) = (positional(args)?.to_owned(), args.take_key("id"));
                let new = id.map(|id| (api_key(id), hash(args.take_key("hash").unwrap_or(id))));
                Admin::DeclareAlias(Box::new(DeclaredAlias { owner: api_key(first), name, rights: rights(args), new }))
            }
            "set-rights" => Admin::SetRights(key_ref(first), rights(args)),
            "rotate" => Admin::RotateKey {
                key: key_ref(first),
                hash: hash(positional(args)?),
                grace_until_unix_ms: args.take_key("until").map(str::parse).transpose()?,
                ended_aliases: args.take_key("aliases").map_or(EndedAliases::None, |_| EndedAliases::All),
            },
            "set-expiry" => Admin::SetExpiry(key_ref(first), args.take_key("expires").map(str::parse).transpose()?),
            "delete-key" => Admin::DeleteKey(key_ref(first)),
            "set-limits" => {
                let evicts = args.take_key("when-full").map(|word| u64::from(word == "evict"));
                let mut limits = Limits::default().with(Limit::CacheWhenFull, evicts);
                for (name, limit) in [
                    ("disk", Limit::BytesOnDisk),
                    ("memory", Limit::BytesInMemory),
                    ("rate", Limit::RatePerSecond),
                    ("connections", Limit::Connections),
                    ("patience", Limit::PatienceMs),
                ] {
                    limits = limits.with(limit, args.take_key(name).map(str::parse::<u64>).transpose()?);
                }
                Admin::SetLimits(key_ref(first), limits.into(), 0)
            }
            "create-alias" => {
                let alias = positional(args)?;
                let hash_of = args.take_key("hash").unwrap_or(alias);
                let (id, hash, rights) = (api_key(alias), hash(hash_of), Default::default());
                Admin::CreateAlias(
                    KeyRef::Id(api_key(first)),
                    Alias { id, hash, name: None, rights, is_declared: false }.into(),
                )
            }
            _ => Admin::DeleteAlias { owner: api_key(first), alias: key_ref(positional(args)?) },
        };
        let version = self.machine.shared().control_version();
        let command = match args.take_key("once") {
            Some(request) => {
                let once = Once { fingerprint: *api_key(first).0.as_bytes(), ..Once::new(request.as_bytes(), &[]) };
                let seed = Seed { nonce: [0; 32], unix_ms: self.time_unix_ms };
                Command::AdminOnce(Box::new(AdminOnce { once, seed, admin }))
            }
            None => Command::Admin(admin),
        };
        let answer = self.apply(command)?;
        let changed = self.machine.shared().control_version() != version;
        let is_change = !answer.starts_with("refused") && !answer.starts_with("Repeated");
        assert_eq!(changed, is_change, "the control version follows the changes");
        Ok(answer)
    }

    fn control_query(&mut self, name: &str, args: &mut ArgumentConsumer<'_>) -> Answer {
        let reader = self.machine.reader();
        Ok(match name {
            "caller" => match reader.caller(&hash(positional(args)?))? {
                Some(caller) => {
                    let kind = if caller.is_alias { "alias" } else { "entity" };
                    format!("{kind} {} of {}", name_of(caller.id.0), show_entity(&caller.entity))
                }
                None => "none".into(),
            },
            "may" => reader
                .caller(&hash(positional(args)?))?
                .map_or("none".into(), |caller| format!("{:?} until={:?}", caller.rights, caller.grace_until_unix_ms)),
            "entity" => reader.entity(&key_ref(positional(args)?))?.as_ref().map_or("none".into(), show_entity),
            "entity-by-alias" => {
                reader.entity_by_alias(&key_ref(positional(args)?))?.as_ref().map_or("none".into(), show_entity)
            }
            "labelled" => reader.labelled(positional(args)?)?.map_or("none".into(), |id| name_of(id.0)),
            "entities" => {
                let (offset, limit) = (positional(args)?.parse()?, positional(args)?.parse()?);
                let names = reader.entities(offset, limit)?.into_iter().map(|entity| entity.name);
                names.collect::<Vec<_>>().join(" ")
            }
            _ => reader.deletions()?.into_iter().map(|scope| name_of(scope.0)).collect::<Vec<_>>().join(" "),
        })
    }

    fn cleanup(&mut self, name: &str, args: &mut ArgumentConsumer<'_>) -> Answer {
        let scope = scope(positional(args)?);
        let cleanup = match name {
            "close" => Cleanup::CloseScope(scope),
            "purge" => Cleanup::Purge { scope, rows_max: args.take_key("rows").unwrap_or("100").parse()? },
            _ => Cleanup::Finish(scope),
        };
        self.apply(Command::Cleanup(cleanup))
    }

    fn registry(&mut self, name: &str, args: &mut ArgumentConsumer<'_>) -> Answer {
        let registry = match name {
            "register" => Registry::Register {
                node: NodeId(positional(args)?.parse()?),
                previous: args.take_key("previous").map(str::parse).transpose()?,
                nonce: args.take_key("nonce").ok_or("no nonce")?.parse()?,
            },
            "reset" => Registry::Reset { generation: positional(args)?.parse()? },
            _ => return Ok(format!("{:?}", self.machine.reader().registry()?)),
        };
        self.apply(Command::Registry(registry))
    }

    fn log(&mut self, name: &str, args: &mut ArgumentConsumer<'_>) -> Answer {
        match name {
            "blank" => self.entry(Payload::Blank),
            "membership" => self.entry(Payload::Membership(positional(args)?.as_bytes())),
            "position" => {
                self.position = Position { term: positional(args)?.parse()?, index: positional(args)?.parse()? };
                Ok(String::new())
            }
            "time" => {
                self.time_unix_ms = positional(args)?.parse()?;
                Ok(String::new())
            }
            _ => {
                let applied = self.machine.reader().applied()?;
                assert_eq!(&applied, self.machine.applied());
                let mut out = format!("position={:?} time={}", applied.position, applied.time_unix_ms);
                if let Some(membership) = applied.membership {
                    let bytes = String::from_utf8_lossy(&membership.bytes).into_owned();
                    write!(out, " membership={bytes} from {:?}", membership.position)?;
                }
                Ok(out)
            }
        }
    }

    fn move_house(&mut self, name: &str) -> Answer {
        let applied = self.machine.applied().clone();
        if name == "snapshot" {
            let pieces: Vec<Vec<u8>> = self.machine.reader().export().collect::<Result<_, _>>()?;
            let host = H::new();
            self.machine = host.open(self.store);
            self.machine.install(pieces.into_iter().map(Ok))?;
            self.host = host;
        } else {
            self.machine = self.host.open(self.store);
        }
        assert_eq!(&applied, self.machine.applied());
        Ok("same".into())
    }

    fn apply(&mut self, command: Command) -> Answer {
        let batch = Batch { time_unix_ms: self.time_unix_ms, commands: vec![command] };
        self.entry(Payload::Batch(&batch))
    }

    fn entry(&mut self, payload: Payload<'_>) -> Answer {
        let position = Position { term: self.position.term, index: self.position.index + 1 };
        let mut applying = self.machine.begin();
        let outcomes = applying.apply(position, payload)?;
        applying.commit()?;
        self.position = position;
        let commands = if let Payload::Batch(batch) = payload { &*batch.commands } else { &[] };
        Ok(commands.iter().zip(outcomes).map(|(command, outcome)| show_outcome(command, outcome)).collect())
    }
}
