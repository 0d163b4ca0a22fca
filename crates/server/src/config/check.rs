//! Checks the range of each setting, and the dependencies between settings. Every error names one setting.

use std::net::SocketAddr;

use axum::http::{Uri, uri::Scheme};
use http::request::body::BodyBounds;
use state::{
    bounds,
    feature::{BASE_LEVEL, FEATURE_LEVEL},
};

use super::{Config, OnFollowerWrite};

/// A setting's name, and what is wrong with it.
pub(crate) type Fault = (&'static str, String);

const MIB: u64 = 1 << 20;
impl Config {
    /// Checks all ranges and dependencies.
    ///
    /// # Errors
    /// The first invalid setting.
    pub(crate) fn check(&self) -> Result<(), Fault> {
        self.check_sizes()?;
        self.check_times()?;
        self.check_certificates()?;
        self.check_listeners()?;
        self.check_sentinel()?;
        self.check_peers()?;
        self.check_backups()?;
        self.cors_origins
            .iter()
            .try_for_each(|origin| http::cors::check(origin))
            .map_err(|error| ("cors_origins", error))?;
        if !matches!(self.feature_level_max, 0 | BASE_LEVEL..=FEATURE_LEVEL) {
            return Err((
                "feature_level_max",
                format!("it must be {BASE_LEVEL} to hold the level of 0.7.0, or 0. {}", node::migration::ADVICE),
            ));
        }
        if !matches!(self.attention_exit_code, 1 | 3..=125) {
            return fault(
                "attention_exit_code",
                "it must be 1, or 3 to 125: 0 is success, and 2 a wrong configuration",
            );
        }
        super::log_filter::parse(&self.log_level).map(drop).map_err(|error| ("log_level", error))
    }

    pub(super) fn check_value_size(&self) -> Result<(), Fault> {
        check_range("max_value_size", self.max_value_size.0 as u64, 1, bounds::VALUE_BYTES_MAX_LIMIT as u64)
    }

    fn check_sizes(&self) -> Result<(), Fault> {
        self.check_value_size()?;
        let value_bytes_max = self.max_value_size.0;
        let body_bytes_max = BodyBounds::bytes_max(value_bytes_max) as u64;
        let answer_bytes_max = BodyBounds::answer_bytes_max(value_bytes_max) as u64;

        let pools = [
            ("body_bytes_in_flight_max", self.body_bytes_in_flight_max.0 as u64, body_bytes_max),
            ("answer_bytes_in_flight_max", self.answer_bytes_in_flight_max.0 as u64, answer_bytes_max),
        ];
        let too_small = pools.iter().filter(|(_, bytes, least)| bytes < least);
        let needs = Vec::from_iter(too_small.map(|(name, _, least)| format!("`{name}` of at least {least}")));
        if value_bytes_max > bounds::VALUE_BYTES_MAX_DEFAULT && !needs.is_empty() {
            let advice = "To give only some API keys larger values, leave it, and run `insic limits set NAME --max-value-size 16MiB`";
            return Err(("max_value_size", format!("{value_bytes_max} needs {}. {advice}", needs.join(", and "))));
        }
        // The HTTP API represents limits as signed 64-bit integers.
        let limit_max = i64::MAX.unsigned_abs();
        for (name, value, min, max) in [
            ("cache_bytes_max", self.cache_bytes_max.0, MIB, u64::MAX),
            ("values_dirty_bytes_max", self.values_dirty_bytes_max.0, MIB, u64::MAX),
            ("values_page_cache_bytes", self.values_page_cache_bytes.0 as u64, MIB, u64::MAX),
            ("checkpoint_bytes", self.checkpoint_bytes.0, 1 << 16, self.values_dirty_bytes_max.0),
            ("log_segment_bytes", self.log_segment_bytes.0, MIB, 1 << 30),
            ("log_tail_bytes", self.log_tail_bytes.0, 0, 1 << 40),
            ("requests_in_flight_max", self.requests_in_flight_max as u64, 1, 1_000_000),
            ("body_bytes_in_flight_max", self.body_bytes_in_flight_max.0 as u64, body_bytes_max, u64::MAX),
            ("answer_bytes_in_flight_max", self.answer_bytes_in_flight_max.0 as u64, answer_bytes_max, u64::MAX),
            (
                "work_bytes_in_flight_max",
                self.work_bytes_in_flight_max.0 as u64,
                super::memory::WORK_BYTES_MIN,
                u64::MAX,
            ),
            ("connections_max", self.connections_max as u64, 1, 1_000_000),
            ("scans_max", self.scans_max as u64, 1, 256),
            ("metrics_tenants_max", self.metrics_tenants_max as u64, 0, 10_000),
            ("watches_max", self.watches_max as u64, 1, 1_000_000),
            ("new_key_rate_per_second", self.new_key_rate_per_second, 1, limit_max),
            ("new_key_bytes_on_disk", self.new_key_bytes_on_disk.0, 0, limit_max),
            ("new_key_bytes_in_memory", self.new_key_bytes_in_memory.0, 0, limit_max),
        ] {
            check_range(name, value, min, max)?;
        }
        Ok(())
    }

    fn check_times(&self) -> Result<(), Fault> {
        check_range("checkpoint_interval_ms", self.checkpoint_interval_ms, 100, 86_400_000)?;
        check_range("drain_ms", self.drain_ms, 0, 600_000)?;
        let reset_after_ms_min = timing::CACHE_RESET_AFTER_MIN.as_millis() as u64;
        check_range("cache_reset_after_ms", self.cache_reset_after_ms, reset_after_ms_min, 600_000)?;
        for (name, value) in [
            ("header_timeout_ms", self.header_timeout_ms),
            ("idle_timeout_ms", self.idle_timeout_ms),
            ("body_stall_timeout_ms", self.body_stall_timeout_ms),
            ("body_timeout_ms", self.body_timeout_ms),
            ("request_timeout_ms", self.request_timeout_ms),
            ("write_timeout_ms", self.write_timeout_ms),
            ("tls_handshake_timeout_ms", self.tls_handshake_timeout_ms),
            ("shutdown_timeout_ms", self.shutdown_timeout_ms),
        ] {
            check_range(name, value, 10, 3_600_000)?;
        }
        Ok(())
    }

    fn check_certificates(&self) -> Result<(), Fault> {
        for (name, certificate, key) in [
            ("public_tls_certificate", &self.public_tls_certificate, &self.public_tls_key),
            ("private_tls_certificate", &self.private_tls_certificate, &self.private_tls_key),
        ] {
            if certificate.is_some() != key.is_some() {
                return fault(name, "the certificate and its key go together: give both or none");
            }
        }
        let peer_tls = [&self.peer_tls_certificate, &self.peer_tls_key, &self.peer_tls_ca];
        if peer_tls.iter().any(|path| path.is_some()) && !peer_tls.iter().all(|path| path.is_some()) {
            let text = "certificate, key and authority of the peers go together: give all three or none";
            return fault("peer_tls_certificate", text);
        }
        Ok(())
    }

    fn check_backups(&self) -> Result<(), Fault> {
        check_range("backup_keep", self.backup_keep as u64, 1, 100_000)?;
        match self.backup_history.map(|window| window.as_secs()) {
            Some(_) if self.backup_every.is_none() => {
                return fault("backup_history", "it needs `backup_every`, as in \"1d\", and a destination");
            }
            Some(0 | 31_622_401..) => return fault("backup_history", "it must be from 1s to 366d"),
            Some(_) | None => {}
        }
        check_range("backup_backlog_bytes_max", self.backup_backlog_bytes_max.0, 1, u64::MAX)?;
        let has_bucket = !self.backup_bucket.is_empty();
        match (self.backup_every, self.backup_directory.is_some(), has_bucket) {
            (None, false, false) => Ok(()),
            (None, ..) => fault("backup_every", "backups have a destination but no schedule: set it, as in \"1d\""),
            (Some(_), false, false) => fault("backup_every", "backups need `backup_directory` or `backup_bucket`"),
            (Some(_), true, true) => fault("backup_bucket", "set this or `backup_directory`, not both"),
            (Some(every), ..) if !(1..=365 * 86_400).contains(&every.as_secs()) => {
                fault("backup_every", "it must be from 1s to 365d")
            }
            (Some(_), _, true) if self.backup_credentials_file.is_none() => {
                fault("backup_bucket", "it needs `backup_credentials_file`: credentials come from nowhere else")
            }
            (Some(_), _, true) if !self.backup_endpoint.is_empty() && !is_base_url(&self.backup_endpoint) => fault(
                "backup_endpoint",
                "it must be http:// or https:// with a host, as in \"https://s3.example:9000\"",
            ),
            (Some(_), ..) => Ok(()),
        }
    }

    fn check_listeners(&self) -> Result<(), Fault> {
        if self.public_address == self.private_address && self.public_address.port() != 0 {
            return fault("private_address", "it must differ from `public_address`");
        }
        if let Some(resp) = self.resp_address
            && [self.public_address, self.private_address].contains(&resp)
            && resp.port() != 0
        {
            return fault("resp_address", "it must differ from `public_address` and `private_address`");
        }
        if !self.public_url.is_empty() && !is_base_url(&self.public_url) {
            return fault(
                "public_url",
                "it must be http:// or https:// with a host, as in \"https://db1.example:8080\"",
            );
        }
        let is_redirected_to = self.on_follower_write == OnFollowerWrite::Redirect && self.peer_address.is_some();
        if is_redirected_to && self.public_url.is_empty() && self.public_address.ip().is_unspecified() {
            let text = format!(
                "with `on_follower_write = \"redirect\"`, clients are sent to this node's URL, and `public_address` ({}) is \
                 none that they can use: set `public_url` to where they reach this node, as in \"http://db1.example:{}\"",
                self.public_address,
                self.public_address.port()
            );
            return Err(("public_url", text));
        }
        Ok(())
    }

    fn check_sentinel(&self) -> Result<(), Fault> {
        for (name, address) in
            [("resp_advertise", &self.resp_advertise), ("sentinel_advertise", &self.sentinel_advertise)]
        {
            if !may_advertise(address) {
                return fault(name, "it must be host:port as clients reach it, as in \"db1.example:6380\"");
            }
        }
        // Events separate their fields with spaces, and `INFO` with commas.
        let is_plain = |byte: u8| byte.is_ascii_graphic() && byte != b',';
        let is_name = |name: &String| (1..=128).contains(&name.len()) && name.bytes().all(is_plain);
        if !(1..=64).contains(&self.sentinel_names.len()) || !self.sentinel_names.iter().all(is_name) {
            return fault(
                "sentinel_names",
                "it must have 1 to 64 names of up to 128 ASCII characters, without spaces or commas",
            );
        }
        let others = [Some(self.public_address), Some(self.private_address), self.resp_address, self.peer_address];
        match self.sentinel_address {
            Some(_) if self.resp_address.is_none() => {
                fault("sentinel_address", "a Sentinel sends clients to the Redis port: set `resp_address` too (--resp)")
            }
            Some(address) if address.port() != 0 && others.contains(&Some(address)) => {
                fault("sentinel_address", "it must differ from the node's other addresses")
            }
            Some(_) | None => Ok(()),
        }
    }

    fn check_peers(&self) -> Result<(), Fault> {
        if let Some(wrong) = self.join.iter().find(|peer| !is_peer(peer)) {
            return Err((
                "join",
                format!("`{wrong}` is not a peer address: write host:port, as in \"db1.example:8082\""),
            ));
        }
        if !self.founder.is_empty() && !self.join.contains(&self.founder) {
            return fault("founder", "it must be one of the addresses in `join`");
        }
        if !may_advertise(&self.peer_advertise) {
            return fault(
                "peer_advertise",
                "it must be host:port as the other nodes reach it, as in \"db1.example:8082\"",
            );
        }
        let Some(peer) = self.peer_address else {
            let is_alone = self.join.is_empty();
            return if is_alone {
                Ok(())
            } else {
                fault("join", "a node that joins others needs a `peer_address` of its own")
            };
        };
        let others = [Some(self.public_address), Some(self.private_address), self.resp_address];
        if others.contains(&Some(peer)) && peer.port() != 0 {
            return fault("peer_address", "it must differ from the node's other addresses");
        }
        if peer.ip().is_unspecified() && self.peer_advertise.is_empty() {
            let text =
                "the other nodes cannot reach this node there: name in `peer_advertise` the address that they use";
            return fault("peer_address", text);
        }
        Ok(())
    }
}

fn fault(name: &'static str, text: &str) -> Result<(), Fault> {
    Err((name, text.to_owned()))
}

fn check_range(name: &'static str, value: u64, min: u64, max: u64) -> Result<(), Fault> {
    if (min..=max).contains(&value) {
        return Ok(());
    }
    let range = if max == u64::MAX { format!("at least {min}") } else { format!("{min} to {max}") };
    Err((name, format!("it must be {range}, and is {value}")))
}

/// Whether `text` is an HTTP or HTTPS URL to which a path can be appended.
fn is_base_url(text: &str) -> bool {
    let Ok(uri) = text.parse::<Uri>() else { return false };
    let is_http = uri.scheme() == Some(&Scheme::HTTP) || uri.scheme() == Some(&Scheme::HTTPS);
    is_http && uri.host().is_some_and(|host| !host.is_empty()) && uri.query().is_none()
}

/// Whether `text` is `host:port`, with a port other than 0.
fn is_peer(text: &str) -> bool {
    host::address::split(text).is_some()
}

/// Whether `text` is empty, or an address that can be advertised.
fn may_advertise(text: &str) -> bool {
    let is_nowhere = text.parse::<SocketAddr>().is_ok_and(|address| address.ip().is_unspecified());
    text.is_empty() || (is_peer(text) && !is_nowhere)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn faulty(config: &Config) -> Option<&'static str> {
        config.check().err().map(|(name, _)| name)
    }

    #[test]
    fn a_peer_address_is_one_that_the_others_can_use() {
        let with = |peer: &str, advertised: &str| Config {
            peer_address: Some(peer.parse().unwrap()),
            peer_advertise: advertised.to_owned(),
            ..Config::default()
        };
        assert_eq!(faulty(&with("127.0.0.1:8082", "")), None);
        assert_eq!(faulty(&with("0.0.0.0:8082", "db1:8082")), None);
        assert_eq!(faulty(&with("0.0.0.0:8082", "")), Some("peer_address"));
        assert_eq!(faulty(&with("0.0.0.0:8082", "[::]:8082")), Some("peer_advertise"));
        assert_eq!(faulty(&with(&Config::default().private_address.to_string(), "")), Some("peer_address"));
    }

    #[test]
    fn clients_are_redirected_only_to_where_they_can_go() {
        let with = |public: &str, url: &str| Config {
            on_follower_write: OnFollowerWrite::Redirect,
            peer_address: Some("127.0.0.1:8082".parse().unwrap()),
            public_address: public.parse().unwrap(),
            public_url: url.to_owned(),
            ..Config::default()
        };
        for everywhere in ["0.0.0.0:8080", "[::]:8080"] {
            let (name, text) = with(everywhere, "").check().unwrap_err();
            assert_eq!(name, "public_url");
            assert!(
                text.ends_with("set `public_url` to where they reach this node, as in \"http://db1.example:8080\""),
                "{text}"
            );
            assert_eq!(faulty(&with(everywhere, "http://db1")), None);
            let forwarding = Config { on_follower_write: OnFollowerWrite::Forward, ..with(everywhere, "") };
            assert_eq!(faulty(&forwarding), None);
        }
        assert_eq!(faulty(&with("10.0.0.1:8080", "")), None);
    }
}
