//! `insid recover`: turns a surviving data directory into the first node of a new cluster.

use std::{
    io::{BufRead, IsTerminal, Write, stderr, stdin, stdout},
    path::Path,
};

use anyhow::Context;
use consensus::{recover::Findings, types::MemberId};
use jiff::Timestamp;
use node::{
    data_dir::{DataDir, identity::Identity},
    recover::Recovery,
};

use crate::{
    cli::RecoverArgs,
    commands::{Failure, for_owner, prepare_data_dir},
};

/// The word that confirms the recovery.
const AGREED: &str = "yes";

/// Describes the directory and the writes that it may lack, asks for confirmation, and recovers it.
pub(crate) fn recover(arguments: &RecoverArgs) -> Result<(), Failure> {
    let dir = std::path::absolute(&arguments.data_dir).context("cannot find the data directory")?;
    refuse_other_paths(&dir)?;
    let successor = for_owner(&dir, &[], || hand_over(&dir, arguments.yes))?;
    stdout().write_all(instructions(&dir, successor).as_bytes()).context("cannot write to standard output")?;
    Ok(())
}

/// Performs the recovery, and returns the directory's new identity.
fn hand_over(dir: &Path, is_agreed: bool) -> Result<Identity, Failure> {
    prepare_data_dir(dir)?;
    let runtime = tokio::runtime::Builder::new_current_thread().build().context("cannot start a runtime")?;
    let recovery = runtime.block_on(Recovery::open(dir))?;
    match recovery.findings() {
        Some(findings) => {
            say(&description(dir, recovery.former(), findings, recovery.unix_offset_ms()));
            if !is_agreed {
                ask()?;
            }
        }
        None => say(&format!("The recovery of {} was begun before, and goes on.\n", dir.display())),
    }
    Ok(runtime.block_on(recovery.finish())?)
}

/// Refuses a path that is not a data directory, and suggests the path that was probably meant.
fn refuse_other_paths(dir: &Path) -> Result<(), Failure> {
    if DataDir::exists(dir) {
        return Ok(());
    }
    let shown = dir.display();
    let refusal = if !dir.exists() {
        format!("{shown} does not exist")
    } else if !dir.is_dir() {
        format!("{shown} is a file: give the node's data directory, which `data_dir` in its configuration names")
    } else if DataDir::exists(&dir.join("data")) {
        format!("{shown} is no data directory, but {shown}/data is one")
    } else {
        format!("{shown} is no data directory: it has no node.json")
    };
    Err(Failure::Usage(refusal))
}

/// Asks on the terminal whether to go on.
fn ask() -> Result<(), Failure> {
    if !stdin().is_terminal() {
        let refusal = "nothing was changed: there is no terminal to ask on. Look at the above, and give --yes to go on";
        return Err(Failure::Usage(refusal.to_owned()));
    }
    say(&format!("Make it the first node of a new cluster? Type {AGREED} to go on: "));
    let mut answer = String::new();
    stdin().lock().read_line(&mut answer).context("cannot read from the terminal")?;
    if answer.trim().eq_ignore_ascii_case(AGREED) {
        return Ok(());
    }
    Err(Failure::Other(anyhow::anyhow!("nothing was changed")))
}

/// Prints a message for the operator on standard error. Standard output carries only the result.
fn say(text: &str) {
    // A closed standard error does not stop the recovery.
    drop(stderr().write_all(text.as_bytes()));
}

fn description(dir: &Path, former: Identity, findings: &Findings, unix_offset_ms: i64) -> String {
    let Identity { cluster_id, node_id, .. } = former;
    let own = MemberId { node: node_id, incarnation: 0 };
    let others: Vec<&str> =
        findings.peers.iter().filter(|(id, _)| **id != own).map(|(_, peer)| &*peer.address).collect();
    let Findings { last, totals, .. } = findings;
    let mut said = format!(
        "{} belongs to node {node_id} of cluster {cluster_id}.\n\n\
         \x20 last entry    term {}, index {}\n\
         \x20 last write    {}\n\
         \x20 Value Store   {} keys, {} bytes, {} API keys\n\
         \x20 other nodes   {}\n\n\
         It becomes the first node of a new cluster, with all of this data, the same API keys and the same root key.\n",
        dir.display(),
        last.term,
        last.index,
        time(findings.time_unix_ms, unix_offset_ms),
        totals.keys,
        totals.bytes,
        totals.entities,
        if others.is_empty() { "none".to_owned() } else { others.join(", ") },
    );
    for remark in remarks(findings, own, !others.is_empty()) {
        said += &format!("- {remark}\n");
    }
    said + "\n"
}

/// Formats the time of the last write. It is 0 if nothing was ever written.
fn time(time_ms: u64, unix_offset_ms: i64) -> String {
    let unix_ms = (time_ms > 0).then(|| unix_offset_ms.saturating_add_unsigned(time_ms));
    let time = unix_ms.and_then(|ms| Timestamp::from_millisecond(ms).ok());
    time.map_or_else(|| "never".to_owned(), |time| time.strftime("%Y-%m-%d %H:%M:%S UTC").to_string())
}

/// The warnings to show: which writes may be missing, and what changes with the recovery.
fn remarks(findings: &Findings, own: MemberId, has_others: bool) -> Vec<String> {
    let mut remarks = Vec::new();
    if has_others {
        remarks.push(
            "Writes that the other nodes acknowledged and this one never received are missing. If more than one\n  \
             data directory is left, look at each: take the highest term, and among equal terms the highest index."
                .to_owned(),
        );
    }
    remarks.push("If this directory is a copy, whatever was written after it was made is missing.".to_owned());
    if !findings.voters.contains(&own) {
        remarks.push(
            "This node had no vote yet. It may never have caught up with the others, and may lack far more than\n  \
             the last writes."
                .to_owned(),
        );
    }
    if findings.unconfirmed > 0 {
        remarks.push(format!(
            "Whether the others confirmed the last entries, {} in number, is not known. They are kept: among them may\n  \
             be a write that its client was not told about.",
            findings.unconfirmed
        ));
    }
    remarks.push("The Cache begins empty.".to_owned());
    if has_others {
        remarks.push(
            "The other nodes stay in the old cluster and cannot disturb the new one. Clients must not use both: do\n  \
             not start the others with their old data, unless this is a copy that runs beside them."
                .to_owned(),
        );
    }
    remarks
}

pub(super) fn instructions(dir: &Path, successor: Identity) -> String {
    format!(
        "{} now belongs to the first node of cluster {id}.\n\
         Start it with its configuration, as before. Other nodes join it with the same instance secret, an empty\n\
         data directory, and this line in their configuration:\n\n\
         cluster_id = \"{id}\"\n",
        dir.display(),
        id = successor.cluster_id
    )
}
