//! Runs simulations: one in this process, or many, each in a process of its own.

use std::{
    collections::BTreeMap,
    path::PathBuf,
    process::{Command, ExitCode},
    sync::{
        Mutex, PoisonError,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    thread,
    time::Duration,
};

use clap::{Parser, ValueEnum};
use sim::{Fault, Options, Trace, run, run_history, run_slow, run_transcript, run_volumes};

/// Runs seeds until one shows a fault.
#[derive(Clone, Parser)]
#[command(name = "insidb-sim", version)]
struct Arguments {
    /// The first seed.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// How many seeds.
    #[arg(long, default_value_t = 1)]
    seeds: u64,
    /// How many run at a time.
    #[arg(long, env = "INSIDB_SIM_JOBS", default_value_t = 1)]
    jobs: usize,
    /// How long clients and faults go on in each run, in milliseconds of simulated time.
    #[arg(long, default_value_t = 8_000)]
    duration_ms: u64,
    /// Nodes; drawn from the seed without it.
    #[arg(long)]
    nodes: Option<usize>,
    /// Only faults of these kinds, separated by commas; a few that are drawn from the seed without it.
    #[arg(long, value_delimiter = ',')]
    faults: Vec<Fault>,
    /// The patience of the tenants in milliseconds, or 0 for none; drawn from the seed without it.
    #[arg(long)]
    patience_ms: Option<u64>,
    /// Makes every sync of a log take 2 to 6 ms, so that its writes overlap and complete in any order.
    #[arg(long)]
    rented_disks: bool,
    /// Runs this transcript instead of random clients and faults. UPDATE_GOLDENFILES=1 rewrites its expected output.
    #[arg(long, conflicts_with_all = ["duration_ms", "nodes", "faults", "patience_ms"])]
    transcript: Option<PathBuf>,
    /// Restores tenants from an archive whose destination fails, instead of running the random clients.
    #[arg(long, conflicts_with_all = ["transcript", "patience_ms"])]
    history: bool,
    /// Runs a patient tenant's workers on slow disks and links, instead of the random clients. No command may fail.
    #[arg(long, conflicts_with_all = ["transcript", "history", "faults", "patience_ms"])]
    slow: bool,
    /// Fills small volumes of different sizes, instead of running the random clients. Deleting everything must let writes in again.
    #[arg(long, conflicts_with_all = ["transcript", "history", "slow", "patience_ms"])]
    volumes: bool,
    /// Continues after a seed that fails.
    #[arg(long)]
    keep_going: bool,
    /// Prints every event, of a single seed.
    #[arg(long, conflicts_with = "seeds")]
    trace: bool,
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    if arguments.seeds == 1 { run_one(&arguments) } else { run_many(&arguments) }
}

/// Prints each count on a line: a number and a name.
#[expect(clippy::print_stdout, reason = "a program's output")]
fn print_counts(counts: &BTreeMap<String, u64>) {
    for (what, count) in counts {
        println!("{count:>12} {what}");
    }
}

#[expect(clippy::print_stdout, reason = "a program's output")]
fn run_one(arguments: &Arguments) -> ExitCode {
    let Arguments { seed, duration_ms, nodes, patience_ms, rented_disks: has_rented_disks, trace, .. } = *arguments;
    let (trace, faults) = (if trace { Trace::shown() } else { Trace::default() }, arguments.faults.clone());
    let options = Options {
        seed,
        duration: Duration::from_millis(duration_ms),
        nodes,
        faults,
        patience_ms,
        has_rented_disks,
        trace,
    };
    let report = match arguments.transcript.clone() {
        Some(path) => run_transcript(options, path),
        None if arguments.history => run_history(options),
        None if arguments.slow => run_slow(options),
        None if arguments.volumes => run_volumes(options),
        None => run(options),
    };
    match report {
        Ok(report) => {
            let (events, hash) = report.digest;
            println!("seed {seed}: {} nodes, {events} events, which hash to {hash:016x}", report.nodes);
            let mut counts = report.operations;
            counts.extend(report.faults.into_iter().map(|(fault, count)| (format!("fault {fault}"), count)));
            counts.insert("simulated ms".to_owned(), report.simulated_ms);
            counts.insert("generations of the cache".to_owned(), report.generations);
            print_counts(&counts);
            ExitCode::SUCCESS
        }
        Err(violation) => {
            println!("seed {seed}: {violation}");
            ExitCode::FAILURE
        }
    }
}

#[expect(clippy::print_stdout, reason = "a program's output")]
fn run_many(arguments: &Arguments) -> ExitCode {
    let (next, stops) = (AtomicU64::new(arguments.seed), AtomicBool::new(false));
    let totals = Mutex::new((BTreeMap::<String, u64>::new(), 0_u64, Vec::new()));
    let until = arguments.seed.saturating_add(arguments.seeds);
    let work = || {
        while !stops.load(Ordering::Relaxed) {
            let seed = next.fetch_add(1, Ordering::Relaxed);
            if seed >= until {
                return;
            }
            let said = run_in_a_process(arguments, seed);
            let mut totals = totals.lock().unwrap_or_else(PoisonError::into_inner);
            match said {
                Ok(counts) => {
                    totals.1 += 1;
                    for (what, count) in counts {
                        *totals.0.entry(what).or_default() += count;
                    }
                }
                Err(said) => {
                    println!("{said}");
                    totals.2.push(seed);
                    stops.fetch_or(!arguments.keep_going, Ordering::Relaxed);
                }
            }
        }
    };
    thread::scope(|scope| {
        for _ in 0..arguments.jobs.max(1) {
            scope.spawn(work);
        }
    });
    let (counts, passed, failed) = totals.into_inner().unwrap_or_else(PoisonError::into_inner);
    println!("{passed} seeds passed; failed: {failed:?}");
    print_counts(&counts);
    if failed.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Returns the run's counts, or its output if it failed.
fn run_in_a_process(arguments: &Arguments, seed: u64) -> Result<BTreeMap<String, u64>, String> {
    let own = std::env::current_exe().map_err(|error| format!("this program cannot be found: {error}"))?;
    let mut command = Command::new(own);
    command.args(["--seed", &seed.to_string()]);
    match &arguments.transcript {
        Some(path) => command.arg("--transcript").arg(path),
        None => command.args(["--duration-ms", &arguments.duration_ms.to_string()]),
    };
    command.args(arguments.history.then_some("--history")).args(arguments.slow.then_some("--slow"));
    command.args(arguments.volumes.then_some("--volumes"));
    if let Some(nodes) = arguments.nodes {
        command.args(["--nodes", &nodes.to_string()]);
    }
    command.args(arguments.rented_disks.then_some("--rented-disks"));
    if let Some(patience_ms) = arguments.patience_ms {
        command.args(["--patience-ms", &patience_ms.to_string()]);
    }
    for fault in arguments.faults.iter().filter_map(Fault::to_possible_value) {
        command.args(["--faults", fault.get_name()]);
    }
    let output = command.output().map_err(|error| format!("seed {seed} cannot be run: {error}"))?;
    let said = String::from_utf8_lossy(&output.stdout).into_owned();
    if !output.status.success() {
        let complained = String::from_utf8_lossy(&output.stderr);
        return Err(format!("{}\n{}", said.trim_end(), complained.trim_end()).trim_end().to_owned());
    }
    let count = |line: &str| {
        let (count, what) = line.trim_start().split_once(' ')?;
        Some((what.to_owned(), count.parse().ok()?))
    };
    Ok(said.lines().skip(1).filter_map(count).collect())
}
