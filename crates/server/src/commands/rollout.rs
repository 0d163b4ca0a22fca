//! `insid rollout`: replaces the outdated pods of a StatefulSet from inside Kubernetes. The Helm chart runs it after each change.
//!
//! Each step looks at the pods anew, so the command can be interrupted at any time. It evicts a pod only while all others are up, and the
//! disruption budget checks that again.

use std::{fs, io::Write, path::Path, time::Duration};

use anyhow::{Context, bail, ensure};
use reqwest::{Certificate, Client, Method, header::CONTENT_TYPE};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::Failure;
use crate::cli::RolloutArgs;

const ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
const INTERVAL: Duration = Duration::from_secs(1);
const REQUEST_TIME_MAX: Duration = Duration::from_secs(10);

pub(crate) fn rollout(arguments: &RolloutArgs) -> Result<(), Failure> {
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_all().build().context("cannot start a runtime")?;
    Ok(runtime.block_on(replace_all(arguments))?)
}

async fn replace_all(RolloutArgs { name, wait }: &RolloutArgs) -> anyhow::Result<()> {
    host::tls::install_provider();
    let authorities = Certificate::from_pem_bundle(account("ca.crt")?.as_bytes())?;
    let client = Client::builder().no_proxy().tls_certs_only(authorities).timeout(REQUEST_TIME_MAX).build()?;
    let (mut since, mut said) = (Instant::now(), String::new());
    loop {
        let news = match evict_next(&client, name).await {
            Ok(None) => return Ok(writeln!(std::io::stdout(), "All pods are up to date and ready.")?),
            Ok(Some(pod)) => {
                since = Instant::now();
                format!("Evicted {pod}.")
            }
            Err(reason) if since.elapsed() < *wait => format!("Waiting: {reason:#}"),
            Err(reason) => bail!("the rollout has stopped: {reason:#}. Mend that, and upgrade again"),
        };
        if news != said {
            writeln!(std::io::stdout(), "{news}")?;
        }
        said = news;
        sleep(INTERVAL).await;
    }
}

fn account(file: &str) -> anyhow::Result<String> {
    fs::read_to_string(Path::new(ACCOUNT).join(file))
        .context("this command must run in a pod that has a service account")
}

/// The API's server. Kubernetes promises a certificate only for the address in these variables.
#[expect(clippy::disallowed_methods, reason = "the variables are Kubernetes', and no settings")]
fn api_url() -> String {
    let [host, port] = ["HOST", "PORT"].map(|part| std::env::var(format!("KUBERNETES_SERVICE_{part}")));
    let host = host.map(|host| if host.contains(':') { format!("[{host}]") } else { host });
    format!("https://{}:{}", host.as_deref().unwrap_or("kubernetes.default.svc"), port.as_deref().unwrap_or("443"))
}

async fn ask(client: &Client, group: &str, path: &str, body: Option<Value>) -> anyhow::Result<Value> {
    let url = format!("{}/{group}/v1/namespaces/{}/{path}", api_url(), account("namespace")?);
    let request =
        client.request(if body.is_some() { Method::POST } else { Method::GET }, url).bearer_auth(account("token")?);
    let request =
        request.header(CONTENT_TYPE, "application/json").body(body.map(|it| it.to_string()).unwrap_or_default());
    let response = request.send().await?;
    let (status, answer): (_, Value) = (response.status(), serde_json::from_slice(&response.bytes().await?)?);
    ensure!(status.is_success(), "{}", answer["message"]);
    Ok(answer)
}

/// Returns the name of the evicted pod, or `None` at the end. An error is a reason to wait.
async fn evict_next(client: &Client, name: &str) -> anyhow::Result<Option<String>> {
    let path = format!("statefulsets/{name}");
    let selector = ask(client, "apis/apps", &path, None).await?["spec"]["selector"]["matchLabels"].take();
    let labels = selector.as_object().into_iter().flatten();
    let labels =
        Vec::from_iter(labels.map(|(label, value)| format!("{label}%3D{}", value.as_str().unwrap_or_default())));
    let pods = ask(client, "api", &format!("pods?labelSelector={}", labels.join(",")), None).await?;
    // It must be no older than the pods.
    let set = ask(client, "apis/apps", &path, None).await?;
    let Some(pod) = choose(&set, pods["items"].as_array().context("there is no list of pods")?)? else {
        return Ok(None);
    };
    let eviction = json!({
        "apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": name_of(pod)},
        "deleteOptions": {"preconditions": {"uid": pod["metadata"]["uid"]}},
    });
    ask(client, "api", &format!("pods/{}/eviction", name_of(pod)), Some(eviction)).await?;
    Ok(Some(name_of(pod).to_owned()))
}

fn name_of(pod: &Value) -> &str {
    pod["metadata"]["name"].as_str().unwrap_or_default()
}

/// An outdated pod that is down comes first, because the change may be what mends it.
fn choose<'a>(set: &Value, pods: &'a [Value]) -> anyhow::Result<Option<&'a Value>> {
    let (status, replicas) = (&set["status"], &set["spec"]["replicas"]);
    let is_outdated = |pod: &&Value| pod["metadata"]["labels"]["controller-revision-hash"] != status["updateRevision"];
    let is_down = |pod: &&Value| {
        let mut conditions = pod["status"]["conditions"].as_array().into_iter().flatten();
        !conditions.any(|it| it["type"] == "Ready" && it["status"] == "True")
    };
    ensure!(status["observedGeneration"] == set["metadata"]["generation"], "Kubernetes has not seen the change");
    let are_present = *replicas == pods.len() && pods.iter().all(|pod| pod["metadata"]["deletionTimestamp"].is_null());
    ensure!(are_present, "a pod is being replaced");
    match Vec::from_iter(pods.iter().filter(is_down))[..] {
        [] if status["availableReplicas"] == *replicas => Ok(pods.iter().find(is_outdated)),
        [] => bail!("a pod has only just become ready"),
        [pod] if is_outdated(&pod) => Ok(Some(pod)),
        ref down => bail!("not ready: {}", Vec::from_iter(down.iter().copied().map(name_of)).join(", ")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_pod_is_chosen_while_another_is_down() {
        // The bits of a state say which pods are down, and which are outdated.
        for (down, outdated) in (0..64_u32).map(|state| (state / 8, state % 8)) {
            let pods = [1, 2, 4].map(|bit| {
                let ready = json!({"type": "Ready", "status": if down & bit == 0 { "True" } else { "False" }});
                json!({"bit": bit, "metadata": {"labels": {"controller-revision-hash": outdated & bit}}, "status": {"conditions": [ready]}})
            });
            let set = json!({"spec": {"replicas": 3}, "status": {"updateRevision": 0, "availableReplicas": 3}});
            let safe = [1, 2, 4].into_iter().find(|bit| outdated & bit != 0 && down & !bit == 0);
            let chosen = choose(&set, &pods).ok().map(|pod| pod.map(|pod| pod["bit"].clone()));
            assert_eq!(chosen, (safe.is_some() || down == 0).then(|| safe.map(Value::from)));
            assert!(choose(&set, &pods[..2]).is_err());
        }
    }
}
