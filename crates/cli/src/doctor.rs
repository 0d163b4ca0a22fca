//! `insic doctor`: says whether the cluster is fit for production.

use clap::{Args, builder::PossibleValuesParser};
use insidb_client::{
    findings::{Finding, SERIOUS},
    operating::Attention,
};
use serde_json::json;

use crate::failure::{Exit, Failure};
use crate::output::Output;
use crate::session::Session;

#[derive(Args)]
pub(crate) struct Command {
    /// Accept the findings with this name. Repeat the option, or separate names with commas
    #[arg(long, value_name = "NAME", value_delimiter = ',', value_parser = PossibleValuesParser::new(Finding::NAMES), hide_possible_values = true)]
    ignore: Vec<String>,
}

pub(crate) async fn run(Command { ignore }: Command, session: &mut Session) -> Result<Exit, Failure> {
    let status = session.settings.client(&mut session.stdin)?.admin().cluster_status().await?;
    let (ignored, findings): (Vec<_>, Vec<_>) = status.attention.into_iter().partition(|it| ignore.contains(&it.name));
    let (serious, out) = (findings.iter().filter(|it| it.severity == SERIOUS).count(), &mut session.out);
    if out.json {
        out.json(&json!({"is_fit": serious == 0, "findings": findings, "ignored": ignored}))?;
    } else {
        print(&findings, out)?;
        let verdict = if serious == 0 { "Fit" } else { "Not fit" };
        out.line(&format!(
            "{verdict} for production. Findings: {serious} serious, {} other, {} ignored.",
            findings.len() - serious,
            ignored.len()
        ))?;
    }
    Ok(if serious == 0 { Exit::Done } else { Exit::Negative })
}

/// Prints those of one kind together. The first of a kind is its most serious.
fn print(findings: &[Attention], out: &mut Output) -> std::io::Result<()> {
    let firsts =
        findings.iter().enumerate().filter(|(at, it)| findings[..*at].iter().all(|earlier| earlier.name != it.name));
    for (_, Attention { name, severity, consequence, remedy, .. }) in firsts {
        out.line(&format!("{name} ({severity})"))?;
        findings.iter().filter(|it| it.name == *name).try_for_each(|it| out.line(&format!("  {}", it.message)))?;
        [format!("  Consequence: {consequence}"), format!("  Remedy: {remedy}"), String::new()]
            .iter()
            .try_for_each(|line| out.line(line))?;
    }
    Ok(())
}
