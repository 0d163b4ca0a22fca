//! What a new user sees of `insid`: the banner, `insid init`, and the messages of a start.

use std::{
    fs::{self, File},
    net::TcpListener,
    process::{Child, Command, Stdio},
};

use crate::{
    configuration::output,
    harness::{Server, events, wait_for},
    tour::programs,
};

const INSID: &str = env!("CARGO_BIN_EXE_insid");

/// Kills `insid dev` at the end of a test. The nodes of a cluster then stop by themselves.
struct Dev(Child);

impl Drop for Dev {
    fn drop(&mut self) {
        drop(self.0.kill());
        drop(self.0.wait());
    }
}

#[test]
fn insic_works_after_one_line_of_the_banner() {
    for (nodes, last_words) in [("1", "insic --help"), ("3", "Ctrl-C")] {
        let home = tempfile::tempdir().unwrap();
        let (banner, log) = (home.path().join("banner"), home.path().join("log"));
        let mut command = Command::new(INSID);
        command.args(["dev", "--nodes", nodes, "--public", "127.0.0.1:0", "--private", "127.0.0.1:0"]);
        command.args(["--resp", "127.0.0.1:0", "--data-dir"]).arg(home.path().join(r#"Ada's "new" $HOME `x` \"#));
        command.stdin(Stdio::null()).stdout(File::create(&banner).unwrap()).stderr(File::create(&log).unwrap());
        let mut dev = Dev(command.spawn().unwrap());
        let banner = wait_for("the banner", || {
            assert_eq!(dev.0.try_wait().unwrap(), None, "{}", fs::read_to_string(&log).unwrap());
            Some(fs::read_to_string(&banner).unwrap()).filter(|banner| banner.contains(last_words))
        });
        let exports: Vec<_> = banner.lines().filter(|line| line.starts_with("  export ")).collect();
        assert_eq!(exports.len(), 1, "{banner}");

        // The first two commands use the public port, and the third the private one.
        let script = format!("{}\ninsic set greeting hello && insic get greeting && insic cluster status", exports[0]);
        let mut shell = Command::new("sh");
        shell.args(["-c", &script]).env_clear().env("HOME", home.path());
        let pasted = shell.env("PATH", format!("{}:{}", programs().display(), std::env::var("PATH").unwrap())).output();
        let pasted = pasted.unwrap();
        assert!(pasted.status.success() && String::from_utf8_lossy(&pasted.stdout).contains("hello"), "{pasted:?}");
    }
}

#[test]
fn init_opens_the_redis_port_on_request() {
    let home = tempfile::tempdir().unwrap();
    let resp = ["--resp", "127.0.0.1:6380"];
    for (number, (flags, file, expected)) in [
        (&[][..], "insid.toml", ""),
        (&resp, "insid.toml", "127.0.0.1:6380"),
        (&[resp, ["--nodes", "3"]].concat(), "node3/insid.toml", "127.0.0.1:6382"),
        (&[resp, ["--node", "db1,db2"]].concat(), "node2/insid.toml", "127.0.0.1:6380"),
    ]
    .into_iter()
    .enumerate()
    {
        let dir = home.path().join(number.to_string());
        assert_eq!(output(&[&["init", "--data-dir", dir.to_str().unwrap()], flags].concat(), &[]).0, Some(0));
        let (_, settings, _) = output(&["check-config", dir.join(file).to_str().unwrap()], &[]);
        assert!(settings.contains(&format!("\nresp_address = \"{expected}\"\n")), "{flags:?}: {settings}");
    }
    let dir = home.path().join("clash");
    let (code, _, errors) = output(&["init", "--data-dir", dir.to_str().unwrap(), "--resp", "127.0.0.1:8080"], &[]);
    assert!(code == Some(2) && errors.contains("`resp_address`: it must differ") && !dir.exists(), "{errors}");
}

#[test]
fn check_config_warns_of_a_missing_instance_secret() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let check = |environment| output(&["check-config", file.path().to_str().unwrap()], environment);
    let (code, _, warning) = check(&[]);
    assert!(code == Some(0) && warning.contains("there is no instance secret"), "{warning}");
    assert_eq!(check(&[("INSIDB_INSTANCE_SECRET", "hush")]).2, "");
}

#[test]
fn a_stop_during_the_start_is_logged() {
    let dir = tempfile::tempdir().unwrap();
    // This peer never answers, so the start never completes. Standard input is closed, which acts like SIGTERM.
    let silent_peer = TcpListener::bind("127.0.0.1:0").unwrap();
    let config = dir.path().join("insid.toml");
    let settings = "data_dir = 'data'\npeer_address = '127.0.0.1:0'";
    fs::write(&config, format!("{settings}\njoin = ['{}']", silent_peer.local_addr().unwrap())).unwrap();
    let run = ["run", "--stop-with-stdin", "--config", config.to_str().unwrap()];
    let (code, _, log) = output(&run, &[("INSIDB_INSTANCE_SECRET", "hush")]);
    assert!(code == Some(0) && log.contains("stopped before the start was complete"), "{log}");
}

#[test]
fn a_single_node_does_not_log_that_it_joins() {
    let dir = tempfile::tempdir().unwrap();
    let log = dir.path().join("insid.log");
    let _server = Server::start_with_log(&dir.path().join("node"), &log, &[]);
    wait_for("the end of the start", || events(&log, "listening").pop());
    let log = fs::read_to_string(&log).unwrap();
    assert!(!log.contains("members::join"), "{log}");
}

#[test]
fn a_start_without_enough_threads_ends_with_an_error_and_no_panic() {
    let dir = tempfile::tempdir().unwrap();
    // Stacks of 1 GiB in 3 GiB of address space leave room for two threads. Unlike `ulimit -u`, this also binds root.
    let mut shell = Command::new("sh");
    shell.args(["-c", "ulimit -v 3145728 && exec \"$0\" \"$@\"", INSID]).env("RUST_MIN_STACK", "1073741824");
    shell.args(["dev", "--public", "127.0.0.1:0", "--private", "127.0.0.1:0", "--resp", "127.0.0.1:0", "--data-dir"]);
    let ended = shell.arg(dir.path()).output().unwrap();
    let errors = String::from_utf8_lossy(&ended.stderr);
    assert!(ended.status.code() == Some(1) && errors.contains("insid: cannot start the thread"), "{errors}");
}
