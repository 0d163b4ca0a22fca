//! Writes with options, bytes, and many keys at once.

use std::time::Duration;

use api::many::{Cleared, Entries, Iterate, Page, WriteResult, Written};
use api::write::{BatchWrite, Clear, Op};
use api::{header, path};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use reqwest::{Method, header::HeaderMap};
use serde::{Serialize, de::DeserializeOwned};

use crate::answer::{Answer, number};
use crate::batch::{Batch, Outcome, Unmet, named};
use crate::call::{Call, Effect, Listener};
use crate::client::{refused, unreadable};
use crate::entry::Entry;
use crate::error::Error;
use crate::options::{Value, WriteOptions, whole_ms};
use crate::store::{Keyspace, Store, Values, read_sum};

impl<S: Keyspace> Store<S> {
    /// Creates or replaces `key`. Returns `false` and changes nothing if the condition of `options` does not hold.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn set_with(
        &self,
        key: &str,
        value: impl Into<Value> + Send,
        options: WriteOptions,
    ) -> Result<Answer<bool>, Error> {
        let mut write = named(Op::Set, key);
        (write.value, write.value_base64) = value.into().into_fields();
        self.write_with(Method::POST, "", options.applied_to(write)).await
    }

    /// As [`Store::setnx`], with a value of any bytes and an expiry.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn setnx_with(
        &self,
        key: &str,
        value: impl Into<Value> + Send,
        options: WriteOptions,
    ) -> Result<Answer<bool>, Error> {
        let mut write = named(Op::SetNx, key);
        (write.value, write.value_base64) = value.into().into_fields();
        self.write_with(Method::POST, path::SETNX, options.applied_to(write)).await
    }

    /// As [`Store::cas`], with values of any bytes and an expiry.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn cas_with(
        &self,
        key: &str,
        old: impl Into<Value> + Send,
        new: impl Into<Value> + Send,
        options: WriteOptions,
    ) -> Result<Answer<bool>, Error> {
        let mut write = named(Op::Cas, key);
        (write.old_value, write.old_value_base64) = old.into().into_fields();
        (write.new_value, write.new_value_base64) = new.into().into_fields();
        self.write_with(Method::POST, path::CAS, options.applied_to(write)).await
    }

    /// Deletes `key`. Returns `false` if the condition of `options` does not hold. Without a condition it returns `true`,
    /// even if the key was missing.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn delete_with(&self, key: &str, options: WriteOptions) -> Result<Answer<bool>, Error> {
        self.write_with(Method::DELETE, "", options.applied_to(named(Op::Delete, key))).await
    }

    /// Sets the time to live of `key`, and keeps its value and revision. `None` removes the expiry. Returns `false` if the
    /// key is missing, or the condition of `options` does not hold.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn touch(&self, key: &str, ttl: Option<Duration>, options: WriteOptions) -> Result<Answer<bool>, Error> {
        if options.has_ttl() {
            return Err(misplaced_ttl());
        }
        let mut write = options.applied_to(named(Op::Touch, key));
        write.ttl_ms = Some(ttl.map(whole_ms));
        self.write_with(Method::POST, path::TOUCH, write).await
    }

    /// Returns the value of `key` as bytes; `None` if the key is missing.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn get_bytes(&self, key: &str) -> Result<Answer<Option<Vec<u8>>>, Error> {
        let answer = self.entry(key).await?;
        Ok(answer.map(|entry| entry.map(|entry| entry.value)))
    }

    /// Returns the value, revision and remaining time to live of `key`; `None` if the key is missing.
    ///
    /// # Errors
    /// `wrong_type` if the key holds a collection; see [`Error`].
    pub async fn entry(&self, key: &str) -> Result<Answer<Option<Entry>>, Error> {
        let (answer, has_left_out) = self.get_entries(&[key]).await?;
        if has_left_out {
            let detail =
                "The key holds a hash, set, sorted set or list, or a stream. Use Redis commands for its members";
            return Err(refused(409, detail.to_owned(), answer.map(|_| ())));
        }
        Ok(answer.map(|mut entries| entries.pop().flatten()))
    }

    /// Reads up to 1,000 keys from one consistent snapshot; `None` for a key that does not exist, or holds a collection.
    ///
    /// # Errors
    /// `answer_too_large` over 16 MiB; see [`Error`].
    pub async fn get_many<K: AsRef<str> + Sync>(&self, keys: &[K]) -> Result<Answer<Vec<Option<Entry>>>, Error> {
        Ok(self.get_entries(keys).await?.0)
    }

    /// Returns the entries, and whether a collection was left out.
    async fn get_entries<K: AsRef<str> + Sync>(&self, keys: &[K]) -> Result<(Answer<Vec<Option<Entry>>>, bool), Error> {
        #[derive(Serialize)]
        struct Keys<'a> {
            keys: Vec<&'a str>,
        }
        let keys = Keys { keys: keys.iter().map(AsRef::as_ref).collect() };
        let success = self.client().send(&self.read(Method::POST, &self.path(path::GET)).json(&keys)).await?;
        let Ok(entries) = serde_json::from_slice::<Entries>(&success.body) else {
            return Err(unreadable(Effect::Read, success));
        };
        let answer = Answer::new(entries, &success.headers);
        let read = |entry| Entry::read(entry).ok_or_else(not_insidbs);
        let entries = answer.value.entries.iter().map(|entry| entry.clone().map(read).transpose());
        let entries = entries.collect::<Result<Vec<_>, _>>()?;
        Ok((answer.map(|_| entries), success.headers.contains_key(header::LEFT_OUT)))
    }

    /// Reads up to 1,000 keys of any bytes and any type from one consistent snapshot, as the HTTP API has them with `types=all`.
    ///
    /// # Errors
    /// As [`Store::get_many`].
    pub async fn get_any<K: AsRef<[u8]> + Sync>(&self, keys: &[K]) -> Result<Answer<Entries>, Error> {
        #[derive(Serialize)]
        struct Keys {
            keys_base64: Vec<String>,
            types: &'static str,
        }
        let keys_base64 = keys.iter().map(|key| STANDARD.encode(key)).collect();
        self.ask(path::GET, &Keys { keys_base64, types: "all" }).await
    }

    /// Returns one page of entries, and the `after` of the next page if there is one. It leaves out collections, and
    /// keys that are not UTF-8.
    ///
    /// # Errors
    /// As [`Store::iterate`].
    pub async fn entries(&self, page: Iterate) -> Result<Answer<(Vec<Entry>, Option<String>)>, Error> {
        let answer = self.page(page).await?;
        let entries = answer.value.entries.iter().cloned().map(|entry| Entry::read(entry).ok_or_else(not_insidbs));
        let entries = entries.collect::<Result<Vec<_>, _>>()?;
        Ok(answer.map(|page| (entries, page.next)))
    }

    /// Returns one page of entries as the HTTP API has it, with all its options: folders, sizes, and `types=all`.
    ///
    /// # Errors
    /// As [`Store::iterate`].
    pub async fn page(&self, mut page: Iterate) -> Result<Answer<Page>, Error> {
        page.entries = Some(true);
        self.ask(path::ITERATE, &page).await
    }

    /// Applies all writes or none. [`Unmet`] names the write whose condition does not hold.
    ///
    /// # Errors
    /// See [`Error`]. If one write is at fault, the refusal's text names it, counting from 1.
    pub async fn batch(&self, batch: &Batch) -> Result<Answer<Result<Vec<Outcome>, Unmet>>, Error> {
        if batch.has_misplaced_ttl {
            return Err(misplaced_ttl());
        }
        let call = self.write_call(Method::POST, path::BATCH, &batch.body());
        let mut headers = HeaderMap::new();
        let success = match self.client().write_noting(call, &mut headers).await {
            Ok(success) => success,
            Err(Error::Refused(mut refusal)) => {
                if let Some(write) = number(&headers, header::FAILED_WRITE).and_then(|at| usize::try_from(at).ok()) {
                    if matches!(refusal.status, 404 | 409) {
                        return Ok(refusal.standing.map(|()| Err(Unmet { write })));
                    }
                    refusal.detail = format!("{} (write {} of the batch)", refusal.detail, write.saturating_add(1));
                }
                return Err(Error::Refused(refusal));
            }
            Err(error) => return Err(error),
        };
        let Ok(written) = serde_json::from_slice::<Written>(&success.body) else {
            return Err(unreadable(Effect::Write, success));
        };
        let outcome = |WriteResult { data, revision, .. }: WriteResult| Outcome {
            revision,
            sum: data.and_then(|sum| sum.parse().ok()),
        };
        Ok(Answer::new(Ok(written.results.into_iter().map(outcome).collect()), &success.headers))
    }

    /// Deletes all keys that begin with `prefix`, except those that are written meanwhile. It works in steps, and is
    /// not atomic. Returns how many keys were deleted; the count omits a step whose answer was lost.
    ///
    /// # Errors
    /// `invalid_parameter` for an empty prefix; see [`Error`]. After any error, including a refusal or an interruption,
    /// some keys may have been deleted.
    pub async fn clear(&self, prefix: &str) -> Result<u64, Error> {
        let mut body = Clear::default();
        body.prefix = Some(prefix.to_owned());
        let mut deleted = 0;
        loop {
            // A step is sent as a read, so it is retried without an idempotency key. A repeat deletes only keys that
            // the clear covers. It is never stale.
            let call = Call::new(Listener::Public, Effect::Read, Method::POST, &self.path(path::CLEAR)).json(&body);
            let step: Answer<Cleared> = self.client().answer(&call).await?;
            deleted += step.value.deleted;
            if step.value.done {
                return Ok(deleted);
            }
            body.up_to_revision = Some(step.value.up_to_revision);
        }
    }

    /// Returns `false` for a failed condition or a missing key.
    async fn write_with(&self, method: Method, route: &str, mut write: BatchWrite) -> Result<Answer<bool>, Error> {
        // The route names the operation.
        write.op = None;
        match self.client().write(self.write_call(method, route, &write)).await {
            Err(Error::Refused(refusal)) if matches!(refusal.status, 404 | 409) => Ok(refusal.standing.map(|()| false)),
            result => Ok(Answer::new(true, &result?.headers)),
        }
    }

    async fn ask<T: DeserializeOwned>(&self, route: &str, body: &impl Serialize) -> Result<Answer<T>, Error> {
        self.client().answer(&self.read(Method::POST, &self.path(route)).json(body)).await
    }
}

impl Store<Values> {
    /// As [`Store::bump`], under a condition, and with an expiry where the key is new. `None`: the condition does not hold.
    ///
    /// # Errors
    /// As [`Store::bump`].
    pub async fn bump_with(&self, key: &str, delta: i64, options: WriteOptions) -> Result<Answer<Option<i64>>, Error> {
        let mut write = named(Op::Bump, key);
        write.value = Some(delta.to_string());
        let mut write = options.applied_to(write);
        write.op = None;
        match self.client().write(self.write_call(Method::POST, path::BUMP, &write)).await {
            Err(Error::Refused(refusal)) if refusal.status == 409 => Ok(refusal.standing.map(|()| None)),
            result => Ok(read_sum(result?)?.map(Some)),
        }
    }
}

/// The refusal of a touch whose options have a time to live. Nothing is sent.
fn misplaced_ttl() -> Error {
    let detail = "A touch takes no `WriteOptions::ttl`. Pass the time to live as its argument `ttl`";
    refused(400, detail.to_owned(), Answer::new((), &HeaderMap::new()))
}

fn not_insidbs() -> Error {
    Error::UnexpectedAnswer { node: "a node".to_owned(), status: 200, reason: "but its body is not InsiDB's" }
}
