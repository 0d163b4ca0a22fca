//! `insid dev`: runs one node without any setup. With `--nodes`, `dev_cluster` runs several.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use anyhow::Context;
use consensus::env::System;
use host::files::write_durably;
use node::data_dir::DataDir;

use super::{
    Failure, dev_cluster, history,
    init::{PRIVATE, PUBLIC},
    prepare_data_dir,
    shell::{console_url, insic_exports, quoted, sentinel_settings},
};
use crate::{
    backups,
    certificates::Certificates,
    cli::DevArgs,
    config::{Config, Environment},
    ineffective, password,
    secret::{self, InstanceSecret},
    server::{self, Start, addresses::ListenAddresses, notify::ServiceManager},
    variables,
};

/// The default address for Redis clients.
const RESP: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 6380);

const WITHOUT_PASSWORD: &str = "For an application that was written for Redis, make an API key with sixteen databases and large values:\n\
    `insic keys create NAME --for redis`.\n\n";
const WITH_PASSWORD: &str = "Your password logs in to the tenant `default`, which has sixteen durable databases. The root key has data of its own.\n\n";

/// Runs the node or cluster until a signal stops it.
pub(crate) fn dev(arguments: &DevArgs, environment: &Environment) -> Result<(), Failure> {
    let mut config = Config::default();
    config.apply_environment(environment)?;
    let flags = [("--log-level", "log_level", arguments.log_level.clone())];
    config.apply_flags(&flags)?;
    config.data_dir.clone_from(&arguments.data_dir);
    config.public_address = arguments.public.unwrap_or(PUBLIC);
    config.private_address = arguments.private.unwrap_or(PRIVATE);
    let password = password::read(environment)?;
    if password.is_some() && arguments.nodes > 1 {
        let text = "`insid dev` takes a password for a single node: remove it, and give the application an API key or an alias";
        return Err(Failure::Usage(format!("{}: {text}", password::VARIABLE)));
    } else if password.is_some() {
        password::add_defaults(&mut config, true);
    }
    let resp = arguments.resp.or(config.resp_address);
    let is_free = ![config.public_address, config.private_address].contains(&RESP);
    config.resp_address = resp.or(is_free.then_some(RESP));
    config.sentinel_address = arguments.sentinel.or(config.sentinel_address);
    history::turn_on(&mut config, arguments.history, arguments.data_dir.join(history::OWN_DIRECTORY));
    variables::check(&config, environment)?;
    config.settle(environment, &flags)?;
    if arguments.nodes > 1 {
        return dev_cluster::run(arguments, &config, environment);
    }
    if password.is_some() {
        password::history::add(&mut config, environment)?;
    }
    let dir = &config.data_dir;
    dev_cluster::refuse_cluster(dir)?;
    let certificates = Certificates::read(&config)?;
    let schedule = backups::settings(&config)?;
    let given = InstanceSecret::of_environment(environment)?;
    prepare_data_dir(dir)?;

    if password.is_some() {
        password::history::prepare(&config)?;
    }
    let env = System::new();
    if !DataDir::exists(dir) {
        server::create_data_dir(dir, &env)?;
    }
    let secret = match given {
        Some(secret) => secret,
        None => InstanceSecret::read_or_make(dir, &env)?,
    };
    let secret = secret.with_previous(config.instance_secret_previous_file.as_deref())?;
    let root_key = secret.root_key();
    write_durably(dir, secret::ROOT_KEY_FILE, root_key.as_bytes())?;
    let key_path = dir.join(secret::ROOT_KEY_FILE);
    let key_path = std::path::absolute(&key_path).with_context(|| format!("cannot find {}", key_path.display()))?;
    let schemes = [&certificates.public, &certificates.private].map(|tls| if tls.is_some() { "https" } else { "http" });
    let (settings, for_redis) = (config.clone(), if password.is_some() { WITH_PASSWORD } else { WITHOUT_PASSWORD });
    let announce = move |addresses: &ListenAddresses| {
        let for_clients = sentinel_settings(settings.advertised(None, addresses.sentinel).sentinel, &settings);
        announcement(addresses, schemes, (&key_path.to_string_lossy(), &root_key), &for_clients) + for_redis
    };
    let needs_resp = resp.is_some() || config.sentinel_address.is_some();
    server::run(Start {
        warnings: ineffective::warnings(&config, environment),
        config,
        source: None,
        schedule,
        manager: ServiceManager(environment.notify_socket()),
        secret,
        password,
        certificates,
        announce: Some(Box::new(announce)),
        stops_with_stdin: false,
        needs_resp,
    })?;
    Ok(())
}

/// The banner: the addresses, and commands to paste. `schemes` are those of the public and the private listener.
fn announcement(
    addresses: &ListenAddresses,
    schemes: [&str; 2],
    (key_path, root_key): (&str, &str),
    for_clients: &str,
) -> String {
    let ListenAddresses { public, private, resp, .. } = addresses;
    let (public, private) = (format!("{}://{public}", schemes[0]), format!("{}://{private}", schemes[1]));
    let console = console_url(&private, root_key);
    let exports = insic_exports(&public, &private, key_path);
    let key = format!("\"Authorization: Bearer $(cat {})\"", quoted(key_path));
    let url = format!("{public}{}{}", api::path::BASE, api::path::VS);
    let (redis, redis_cli) = match resp {
        Some(resp) => {
            let command = format!(
                "  REDISCLI_AUTH=\"$(cat {})\" redis-cli -h {} -p {} GET greeting\n",
                quoted(key_path),
                resp.ip(),
                resp.port()
            );
            (resp.to_string(), command)
        }
        None => (format!("none, because {RESP} is taken: choose another address with --resp"), String::new()),
    };
    format!(
        "InsiDB is ready.

  public listener   {public}
  private listener  {private}
  Redis clients     {redis}
  root key          {key_path}
  console           {console}
{for_clients}
Try it:

  curl -H {key} -d '{{\"key\":\"greeting\",\"value\":\"hello\"}}' {url}
  curl -H {key} '{url}?key=greeting'
{redis_cli}
To use insic, paste this line into another terminal:

  {exports}

Then try `insic get greeting` and `insic --help`.

"
    )
}
