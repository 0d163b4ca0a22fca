//! Tests the command line: exit codes, one-line errors, and a production node with TLS from `init` to its first
//! response.

use std::process::{Child, Command, Output, Stdio};

use crate::harness::{https, wait_for};

fn insid(arguments: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_insid"));
    command.args(arguments).stdin(Stdio::null()).env_remove("RUST_LOG");
    // The node would warn of the variables that are meant for the tests.
    std::env::vars().filter(|(name, _)| name.starts_with("INSIDB_")).for_each(|(name, _)| _ = command.env_remove(name));
    command
}

pub(crate) fn output(arguments: &[&str], environment: &[(&str, &str)]) -> (Option<i32>, String, String) {
    let Output { status, stdout, stderr } = insid(arguments).envs(environment.iter().copied()).output().unwrap();
    (status.code(), String::from_utf8(stdout).unwrap(), String::from_utf8(stderr).unwrap())
}

#[test]
fn a_configuration_is_checked_and_shown() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("insid.toml");
    let shown = path.to_str().unwrap();

    std::fs::write(&path, "scans_max = 7\n").unwrap();
    let environment = [("INSIDB_CONNECTIONS_MAX", "9"), ("INSIDB_INSTANCE_SECRET", "hush")];
    let (code, said, _) = output(&["check-config", shown], &environment);
    assert_eq!(code, Some(0));
    for line in ["scans_max = 7", "connections_max = 9", "max_value_size = 1048576"] {
        assert!(said.lines().any(|found| found == line), "{line} in {said}");
    }
    assert!(!said.contains("hush"));
    let (code, _, warned) = output(&["check-config", shown], &[("INSIDB_MEMORY", "1000000GiB")]);
    assert!(code == Some(0) && warned.contains("Lower `memory`"), "{warned}");

    std::fs::write(&path, "\nscan_max = 7\n").unwrap();
    for command in [vec!["check-config", shown], vec!["run", "--config", shown]] {
        let (code, _, said) = output(&command, &[]);
        let expected = format!("insid: {shown}:2: there is no setting `scan_max`; the nearest is `scans_max`\n");
        assert_eq!((code, said), (Some(2), expected));
    }
    std::fs::write(&path, "").unwrap();
    let (code, _, said) = output(&["run", "--config", shown], &[]);
    assert_eq!(code, Some(2));
    assert!(said.starts_with("insid: there is no instance secret: set `instance_secret_file`"), "{said}");
    assert_eq!(output(&["run", "--config", "/nowhere/insid.toml"], &[]).0, Some(2));
    assert_eq!(output(&["walk"], &[]).0, Some(2));
}

#[test]
fn a_misspelled_variable_stops_the_start_and_names_the_nearest() {
    let dir = tempfile::tempdir().unwrap();
    let (path, data_dir) = (dir.path().join("insid.toml"), dir.path().join("data"));
    std::fs::write(&path, "data_dir = 'data'\npublic_address = '127.0.0.1:0'\nprivate_address = '127.0.0.1:0'")
        .unwrap();
    let (path, secret) = (path.to_str().unwrap(), ("INSIDB_INSTANCE_SECRET", "hush"));
    for (variable, right) in [
        ("INSIDB_BACKUP_RECIPIENT", "INSIDB_BACKUP_RECIPIENTS"),
        ("INSIDB_BACKUP_AGE_RECIPIENTS", "INSIDB_BACKUP_RECIPIENTS"),
        ("INSIDB_BACKUPS_IDENTITY", "INSIDB_BACKUP_IDENTITY_FILE"),
        ("INSIDB_BACKUP_ENCRYPTION", "INSIDB_BACKUP_"),
        ("INSIDB_RECIPIENTS", "INSIDB_BACKUP_RECIPIENTS"),
        ("INSID_BACKUP_RECIPIENTS", "INSIDB_BACKUP_RECIPIENTS"),
        ("insidb_backup_recipients", "INSIDB_BACKUP_RECIPIENTS"),
        ("INSIDB_PEER_TLS_CERT", "INSIDB_PEER_TLS_"),
        ("INSIDB_PERMITTED_NETWORKS", "INSIDB_PERMITTED_IPS"),
        ("INSIDB_ALLOWED_IPS", "INSIDB_PERMITTED_IPS"),
        ("INSIDB_REQUIREPASS", "INSIDB_PASSWORD"),
        ("INSIDB_MAXMEMORY", "INSIDB_MEMORY"),
        ("INSIDB_SCAN_MAX", "INSIDB_SCANS_MAX"),
        ("INSIDB_CACHE_DATABASE", "INSIDB_CACHE_DATABASES"),
        ("INSIDB_HISTORY", "INSIDB_BACKUP_HISTORY"),
    ] {
        let (code, _, said) = output(&["check-config", path], &[secret, (variable, "7d")]);
        assert!(code == Some(2) && said.starts_with(&format!("insid: {variable}: ")), "{variable}: {said}");
        assert!(said.contains(&format!(" {right}")) && !said.contains("7d"), "{said}");
    }
    let dev = ["dev", "--data-dir", data_dir.to_str().unwrap(), "--public", "127.0.0.1:0", "--private", "127.0.0.1:0"];
    for command in [&["run", "--stop-with-stdin", "--config", path][..], &dev] {
        let (code, _, said) = output(command, &[secret, ("INSIDB_BACKUP_AGE_RECIPIENTS", "age1")]);
        assert!(code == Some(2) && said.contains("INSIDB_BACKUP_RECIPIENTS") && !data_dir.exists(), "{said}");
    }
}

#[test]
fn the_variables_of_other_programs_do_not_stop_the_start() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("insid.toml");
    std::fs::write(&path, "").unwrap();
    let warnings = |variables: &[(&str, &str)]| {
        let all = [variables, &[("INSIDB_INSTANCE_SECRET", "hush")]].concat();
        let (code, _, said) = output(&["check-config", path.to_str().unwrap()], &all);
        assert_eq!(code, Some(0), "{said}");
        said.lines().filter(|line| line.contains("has no effect")).count()
    };
    for service in ["INSIDB", "INSIDB_BACKUP", "INSIDB_PEERS"] {
        let injected = [
            ("SERVICE_HOST", "10.0.0.1"),
            ("SERVICE_PORT", "6380"),
            ("SERVICE_PORT_REDIS", "6380"),
            ("PORT", "tcp://10.0.0.1:6380"),
            ("PORT_6380_TCP_ADDR", "10.0.0.1"),
            ("NAME", "/web/insidb"),
            ("ENV_INSIDB_PASSWORD", "x"),
        ];
        let injected = injected.map(|(name, value)| (format!("{service}_{name}"), value));
        assert_eq!(warnings(&injected.each_ref().map(|(name, value)| (&**name, *value))), 0);
    }
    let of_insic = ["INSIDB_URL", "INSIDB_ADMIN_URL", "INSIDB_API_KEY", "INSIDB_CONFIG", "INSIDB_WATCH_KEY"];
    assert_eq!(warnings(&of_insic.map(|name| (name, "x"))), 0);
    assert_eq!(warnings(&[("INSIDE_EMACS", "t"), ("INSIDB_RESP_STRICT_SELECT", "true")]), 0);
    let of_scripts = ["INSIDB_VERSION", "INSIDB_HOST", "INSIDB_ROOT_KEY", "INSIDB_TEST_REDIS", "INSIDB_SKIP_LOG"];
    assert_eq!(warnings(&of_scripts.map(|name| (name, "x"))), of_scripts.len());
}

#[test]
fn the_root_key_is_printed_from_file_or_environment() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("insid.toml");
    let shown = path.to_str().unwrap();
    std::fs::write(dir.path().join("secret"), "my-secret\n").unwrap();
    std::fs::write(&path, format!("instance_secret_file = \"{}/secret\"\n", dir.path().display())).unwrap();
    // printf %s my-secret | sha256sum | cut -c1-64 | tr -d '\n' | base64 -w0
    let expected =
        "MTg2ZWY3NmU5ZDZhNzIzZWNiNTcwZDRkOWMyODc0ODdkMDAxZTVkMzVmN2VkNGEzMTMzNTBhNDA3OTUwMzE4ZQ==\n".to_owned();
    let command = ["root-key", "--config", shown];
    assert_eq!(output(&command, &[]), (Some(0), expected, String::new()));
    let (code, other, _) = output(&command, &[("INSIDB_INSTANCE_SECRET", "another")]);
    assert_eq!((code, other.len()), (Some(0), 89));
    assert_ne!(output(&command, &[]).1, other);
    std::fs::write(&path, "").unwrap();
    let (code, said, _) = output(&command, &[]);
    assert_eq!((code, said.as_str()), (Some(2), ""));
}

#[test]
fn a_taken_address_ends_with_one_line() {
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = taken.local_addr().unwrap().to_string();
    let dir = tempfile::tempdir().unwrap();
    let (code, _, said) = output(&["dev", "--data-dir", dir.path().to_str().unwrap(), "--public", &address], &[]);
    assert_eq!((code, said.lines().count()), (Some(1), 1), "{said}");
    let how = format!("insid: cannot listen on {address} (`public_address`; `insid dev` takes --public): ");
    assert!(said.starts_with(&how), "{said}");
}

/// Ends the child with the test.
struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        drop(self.0.kill());
        drop(self.0.wait());
    }
}

#[test]
fn init_makes_what_run_needs_and_tls_serves() {
    let dir = tempfile::tempdir().unwrap();
    let data_dir = dir.path().join("node");
    let init = [
        "init",
        "--data-dir",
        data_dir.to_str().unwrap(),
        "--public",
        "127.0.0.1:0",
        "--private",
        "127.0.0.1:0",
        "--certificate-for",
        "localhost",
    ];
    let (code, said, errors) = output(&init, &[]);
    assert_eq!(code, Some(0), "{errors}");
    assert!(said.contains("insid run --config"), "{said}");
    let (code, _, said) = output(&init, &[]);
    assert_eq!(code, Some(1));
    assert!(said.contains("nothing was changed"), "{said}");

    let config = data_dir.join("insid.toml");
    let child = insid(&["run", "--config", config.to_str().unwrap(), "--log-level", "error"]);
    let mut running = Running({ child }.stdout(Stdio::null()).stderr(Stdio::inherit()).spawn().unwrap());
    let addresses = wait_for("addresses.json", || {
        assert_eq!(running.0.try_wait().unwrap(), None, "insid ended at its start");
        let json = std::fs::read(data_dir.join("addresses.json")).ok()?;
        serde_json::from_slice::<serde_json::Value>(&json).ok()
    });
    for listener in ["public", "private"] {
        let answer = https(addresses[listener].as_str().unwrap().parse().unwrap(), &data_dir.join("tls.crt"));
        assert!(answer.starts_with("HTTP/1.1 401 ") || answer.starts_with("HTTP/1.1 404 "), "{answer}");
    }
}

/// Asserts that a command refuses its configuration: with exit code 2 and one line that names the cause.
fn refuses(arguments: &[&str], environment: &[(&str, &str)], cause: &str) {
    let (code, _, said) = output(arguments, environment);
    assert_eq!((code, said.lines().count()), (Some(2), 1), "{arguments:?} with {environment:?}, {cause}: {said}");
    assert!(said.contains(cause), "{arguments:?} with {environment:?}: {cause} is not in {said}");
}

#[test]
fn a_wrong_value_of_any_setting_ends_with_2() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("insid.toml");
    let shown = path.to_str().unwrap();
    std::fs::write(&path, "").unwrap();
    let (_, settings, _) = output(&["check-config", shown], &[]);
    let of_no_type =
        settings.lines().filter_map(|line| line.split_once(" = ")).map(|(name, _)| format!("{name} = {{}}"));
    let wrong = [
        "public_address = \"db1:8080\"",
        "public_url = \"db1:8080\"",
        "public_url = \"ftp://db1\"",
        "peer_advertise = \"db1\"",
        "peer_advertise = \"0.0.0.0:8082\"",
        "join = [\"http://db1:8082\"]",
        "join = [\"db1\"]",
        "max_value_size = \"10M\"",
        "max_value_size = \"1GB\"",
        "new_key_rate_per_second = 0",
        "log_level = \"warnin\"",
        "log_level = \"\"",
        "log_level = \"info,server=loud\"",
    ];
    let secret = [("INSIDB_INSTANCE_SECRET", "hush")];
    let mut count = 0;
    for line in of_no_type.chain(wrong.map(str::to_owned)) {
        std::fs::write(&path, &line).unwrap();
        let (name, value) = line.split_once(" = ").unwrap();
        for command in
            [vec!["check-config", shown], vec!["root-key", "--config", shown], vec!["run", "--config", shown]]
        {
            refuses(&command, &secret, &format!("insid: {shown}:1: `{name}`"));
        }
        if value.starts_with('"') {
            let variable = format!("INSIDB_{}", name.to_uppercase());
            std::fs::write(&path, "").unwrap();
            refuses(&["run", "--config", shown], &[secret[0], (&variable, value.trim_matches('"'))], &variable);
        }
        count += 1;
    }
    assert!(count > 50, "{count}");
    let data_dir = dir.path().join("data");
    let dev = ["dev", "--data-dir", data_dir.to_str().unwrap(), "--public", "127.0.0.1:0", "--private", "127.0.0.1:0"];
    refuses(
        &[&dev[..], &["--log-level", "warnin"]].concat(),
        &[],
        "--log-level: `log_level`: `warnin` is no log level",
    );
    refuses(&dev, &[("RUST_LOG", "info,warnin")], "RUST_LOG: `log_level`: `warnin` is no log level");
    refuses(&dev, &[("INSIDB_INSTANCE_SECRET", " ")], "INSIDB_INSTANCE_SECRET: the instance secret is empty");
    assert!(!data_dir.exists());
}

#[test]
fn a_file_that_cannot_be_used_ends_with_2() {
    let dir = tempfile::tempdir().unwrap();
    let made = dir.path().join("made");
    let init = ["init", "--nodes", "2", "--peer-tls", "--certificate-for", "localhost", "--data-dir"];
    assert_eq!(output(&[&init[..], &[made.to_str().unwrap()]].concat(), &[]).0, Some(0));
    let config = made.join("node1/insid.toml");
    let shown = config.to_str().unwrap();
    let commands = [vec!["check-config", shown], vec!["run", "--config", shown]];
    for name in ["instance_secret", "tls.crt", "tls.key", "peer.crt", "peer.key", "peer-ca.crt"] {
        let file = made.join("node1").join(name);
        let refused = || commands.iter().for_each(|command| refuses(command, &[], file.to_str().unwrap()));
        let good = std::fs::read(&file).unwrap();
        for bad in [&b""[..], b" \r\n", b"\x30\x82\x01\xff"] {
            std::fs::write(&file, bad).unwrap();
            refused();
        }
        std::fs::remove_file(&file).unwrap();
        refused();
        std::fs::create_dir(&file).unwrap();
        refused();
        std::fs::remove_dir(&file).unwrap();
        std::fs::write(&file, good).unwrap();
    }
    assert_eq!(output(&commands[0], &[]).0, Some(0));

    let file = config.to_str().unwrap();
    refuses(&commands[0], &[("INSIDB_DATA_DIR", file)], file);
    refuses(&commands[1], &[("INSIDB_DATA_DIR", file)], file);
    refuses(&["dev", "--data-dir", file], &[], file);
    refuses(&["dev", "--nodes", "3", "--data-dir", file], &[], file);
    refuses(&["init", "--data-dir", file], &[], file);
    refuses(&["init", "--nodes", "3", "--data-dir", file], &[], file);
    let nowhere = dir.path().join("nowhere");
    for name in ["", "db 1", "https://db1"] {
        let init = ["init", "--data-dir", nowhere.to_str().unwrap(), "--certificate-for", name];
        refuses(&init, &[], &format!("not `{name}`"));
    }
    assert!(!nowhere.exists());
}

/// A text as Windows and editors save it.
fn saved(text: &str) -> Vec<(&'static str, Vec<u8>)> {
    let windows = text.replace('\n', "\r\n");
    let units = || format!("\u{feff}{windows}").encode_utf16().collect::<Vec<_>>();
    vec![
        ("line ends of Windows", windows.clone().into_bytes()),
        ("blanks at the end", format!("{text} \n\n").into_bytes()),
        ("a byte-order mark", format!("\u{feff}{text}").into_bytes()),
        ("little-endian UTF-16", units().into_iter().flat_map(u16::to_le_bytes).collect()),
        ("big-endian UTF-16", units().into_iter().flat_map(u16::to_be_bytes).collect()),
    ]
}

#[test]
fn files_read_the_same_however_they_are_saved() {
    let dir = tempfile::tempdir().unwrap();
    let made = dir.path().join("made");
    let init = ["init", "--nodes", "2", "--peer-tls", "--certificate-for", "localhost", "--data-dir"];
    assert_eq!(output(&[&init[..], &[made.to_str().unwrap()]].concat(), &[]).0, Some(0));
    let node = made.join("node1");
    let config = node.join("insid.toml");
    let shown = config.to_str().unwrap();
    let results =
        || [vec!["check-config", shown], vec!["root-key", "--config", shown]].map(|command| output(&command, &[]));
    let expected = results();
    assert_eq!(expected[0].0, Some(0));
    for name in ["insid.toml", "instance_secret", "tls.crt", "tls.key", "peer.crt", "peer.key", "peer-ca.crt"] {
        let text = std::fs::read_to_string(node.join(name)).unwrap();
        if text.starts_with("-----BEGIN") {
            // OpenSSL and Windows may write the certificate's subject in Latin-1 before the PEM block.
            std::fs::write(node.join(name), [b"subject=O = Soci\xe9t\xe9\n", text.as_bytes()].concat()).unwrap();
            assert_eq!(results(), expected, "{name} behind a line in Latin-1");
        }
        for (how, bytes) in saved(&text) {
            std::fs::write(node.join(name), bytes).unwrap();
            assert_eq!(results(), expected, "{name} with {how}");
        }
        std::fs::write(node.join(name), text).unwrap();
    }
}

#[test]
fn init_takes_localhost_and_prints_a_command_that_a_shell_takes() {
    let dir = tempfile::tempdir().unwrap();
    let home = dir.path().join("my data's");
    for nodes in ["1", "2"] {
        let made = home.join(nodes);
        let (code, said, errors) = output(
            &["init", "--nodes", nodes, "--public", "localhost:8080", "--data-dir", made.to_str().unwrap()],
            &[],
        );
        assert_eq!(code, Some(0), "{errors}");
        let commands: Vec<&str> = said.lines().filter_map(|line| line.strip_prefix("  insid run --config ")).collect();
        assert_eq!(commands.len().to_string(), nodes, "{said}");
        let script = format!("head -q -c 0 {}; cat {}", commands.join(" "), commands[0]);
        let shell = Command::new("sh").args(["-c", &script]).output().unwrap();
        assert!(shell.status.success() && shell.stderr.is_empty(), "{script}: {shell:?}");
        assert!(String::from_utf8(shell.stdout).unwrap().contains("public_address = \"127.0.0.1:8080\""));
    }
    refuses(&["root-key", "--config", home.to_str().unwrap()], &[], "cannot be read");
}
