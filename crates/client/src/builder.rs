//! Configures and builds a client.

use std::panic::{RefUnwindSafe, UnwindSafe};
use std::sync::Arc;
use std::time::Duration;

use reqwest::Url;
use reqwest::header::{ACCEPT, AUTHORIZATION, HeaderMap, HeaderValue};

use crate::client::Client;
use crate::error::ConfigError;
use crate::once::Once;
use crate::retry::{Policy, RateLimitWait};
use crate::tls;
use crate::transport::{Nodes, Transport};

/// The settings of a [`Client`]. Most programs set only [`Builder::url`] and [`Builder::key`].
#[derive(Clone)]
pub struct Builder {
    urls: Vec<String>,
    admin_urls: Vec<String>,
    key: Option<String>,
    ca_pem: Option<Vec<u8>>,
    timeout: Duration,
    connect_timeout: Duration,
    answer_bytes_max: usize,
    is_no_touch: bool,
    policy: Policy,
    rate_limit_wait: Option<RateLimitWait>,
}

// The builder is unwind safe: it only stores its callbacks, and never calls them.
impl UnwindSafe for Builder {}
impl RefUnwindSafe for Builder {}

impl Default for Builder {
    fn default() -> Self {
        Self {
            urls: Vec::new(),
            admin_urls: Vec::new(),
            key: None,
            ca_pem: None,
            timeout: Duration::from_secs(15),
            connect_timeout: Duration::from_secs(3),
            answer_bytes_max: 1 << 30,
            is_no_touch: false,
            policy: Policy { tries_max: 4, backoff: Duration::from_millis(50), wait_max: Duration::from_secs(5) },
            rate_limit_wait: None,
        }
    }
}

impl Client {
    /// Returns a builder with the default settings.
    #[must_use]
    pub fn builder() -> Builder {
        Builder::default()
    }
}

impl Builder {
    /// Adds a node's public listener. With several, the client prefers the node that answered last, and moves to the next
    /// when a node is unreachable or has no leader.
    ///
    /// A node may redirect a write (307) to a leader that is not in this list. The client follows with the API key, but
    /// never from https to http. So list only nodes that you trust with the key, and use https on an untrusted network.
    #[must_use]
    pub fn url(self, url: impl Into<String>) -> Self {
        self.urls([url])
    }

    /// Adds the public listeners of several nodes.
    #[must_use]
    pub fn urls<U: Into<String>>(mut self, urls: impl IntoIterator<Item = U>) -> Self {
        self.urls.extend(urls.into_iter().map(Into::into));
        self
    }

    /// Adds a node's private listener, for [`Client::admin`].
    #[must_use]
    pub fn admin_url(self, url: impl Into<String>) -> Self {
        self.admin_urls([url])
    }

    /// Adds the private listeners of several nodes.
    #[must_use]
    pub fn admin_urls<U: Into<String>>(mut self, urls: impl IntoIterator<Item = U>) -> Self {
        self.admin_urls.extend(urls.into_iter().map(Into::into));
        self
    }

    /// The API key that every request carries.
    #[must_use]
    pub fn key(self, key: impl Into<String>) -> Self {
        Self { key: Some(key.into()), ..self }
    }

    /// Trusts these certificates (PEM, one or more) and no others, in place of those that the platform trusts.
    #[must_use]
    pub fn ca_certificate(self, pem: impl Into<Vec<u8>>) -> Self {
        Self { ca_pem: Some(pem.into()), ..self }
    }

    /// The timeout of one try, including the response body. Default: 15 s, which is longer than a node takes by default
    /// to report that an outcome is unknown. It limits only the opening of a watch, not its stream.
    #[must_use]
    pub fn timeout(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }

    /// The timeout for establishing a connection. Default: 3 s.
    #[must_use]
    pub fn connect_timeout(self, timeout: Duration) -> Self {
        Self { connect_timeout: timeout, ..self }
    }

    /// The maximum number of tries of one call, including the first. Every node is tried at least once. While nodes are
    /// unreachable or have no leader, this counts rounds over all nodes, with a pause after each. Default: 4, which
    /// outlasts an election.
    #[must_use]
    pub fn tries_max(mut self, tries_max: u32) -> Self {
        self.policy.tries_max = tries_max;
        self
    }

    /// The longest pause between two tries; if the node asks for a longer one, the call returns its error at once.
    /// Default: 5 s.
    #[must_use]
    pub fn retry_wait_max(mut self, wait_max: Duration) -> Self {
        self.policy.wait_max = wait_max;
        self
    }

    /// Makes a call that exceeds a rate limit wait for the node's `Retry-After` and try again, for up to `total_max` in
    /// total. `tell` is called before each wait. By default, and for a rate limit of 0, the call fails at once.
    #[must_use]
    pub fn wait_for_rate_limit(self, total_max: Duration, tell: impl Fn(Duration) + Send + Sync + 'static) -> Self {
        Self { rate_limit_wait: Some(RateLimitWait { total_max, tell: Arc::new(tell) }), ..self }
    }

    /// The largest answer that is read, in bytes. Default: 1 GiB, a page of 1,000 keys of 1 MiB.
    #[must_use]
    pub fn answer_bytes_max(self, bytes_max: usize) -> Self {
        Self { answer_bytes_max: bytes_max, ..self }
    }

    /// Whether reads of the Cache leave the order of eviction as it is, which suits monitors and copies. Default: false.
    #[must_use]
    pub fn no_touch(self, is_no_touch: bool) -> Self {
        Self { is_no_touch, ..self }
    }

    /// Builds the client. It does not connect yet.
    ///
    /// # Errors
    /// When a URL, the key or the certificate cannot be used.
    pub fn build(self) -> Result<Client, ConfigError> {
        let public = self.urls.iter().map(|text| parse_url(text)).collect::<Result<Vec<_>, _>>()?;
        let private = self.admin_urls.iter().map(|text| parse_url(text)).collect::<Result<Vec<_>, _>>()?;
        let tls = tls::config(self.ca_pem.as_deref(), &[public.as_slice(), &private].concat())?;
        let http = reqwest::Client::builder()
            .tls_backend_preconfigured(tls)
            .default_headers(headers(self.key.as_deref(), self.is_no_touch)?)
            // `transport` follows redirects itself, because it knows which hosts may receive the API key. Proxies from
            // the environment are ignored, so that the client connects to the database directly.
            .redirect(reqwest::redirect::Policy::none())
            .no_proxy()
            .retry(reqwest::retry::never())
            .connect_timeout(self.connect_timeout)
            .timeout(self.timeout)
            .pool_idle_timeout(POOL_IDLE)
            .build()
            .map_err(|error| ConfigError::Start(error.without_url().to_string()))?;
        Ok(Client::new(Transport {
            http,
            public: Nodes::new(public),
            private: Nodes::new(private),
            timeout: self.timeout,
            policy: self.policy,
            rate_limit_wait: self.rate_limit_wait,
            answer_bytes_max: self.answer_bytes_max,
            once: Once::default(),
        }))
    }
}

/// How long an idle connection is kept. This is shorter than the server's timeout, because a write on a closing
/// connection has an unknown outcome.
const POOL_IDLE: Duration = Duration::from_secs(10);

fn headers(key: Option<&str>, is_no_touch: bool) -> Result<HeaderMap, ConfigError> {
    let mut headers = HeaderMap::new();
    headers.insert(ACCEPT, HeaderValue::from_static("application/json, application/problem+json"));
    if is_no_touch {
        headers.insert(api::header::NO_TOUCH, HeaderValue::from_static("true"));
    }
    if let Some(key) = key {
        let mut value = HeaderValue::from_str(&format!("Bearer {key}")).map_err(|_| ConfigError::Key)?;
        value.set_sensitive(true);
        headers.insert(AUTHORIZATION, value);
    }
    Ok(headers)
}

/// Parses a URL. Errors omit the URL, which could contain a password.
fn parse_url(text: &str) -> Result<Url, ConfigError> {
    let url = Url::parse(text.trim()).map_err(|_| ConfigError::Url("it must have the form http://HOST:PORT"))?;
    if !matches!(url.scheme(), "http" | "https") {
        return Err(ConfigError::Url("it must begin with http:// or https://"));
    }
    if !url.username().is_empty() || url.password().is_some() {
        return Err(ConfigError::Url("it must not contain a user name or password; give the API key separately"));
    }
    if url.query().is_some() || url.fragment().is_some() {
        return Err(ConfigError::Url("it must not contain a query or a fragment"));
    }
    Ok(url)
}
