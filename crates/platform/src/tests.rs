//! What both sides must do. Linux runs these tests for both, and macOS for its own.

use std::{
    fs,
    io::{BufRead, BufReader, Write},
    os::unix::{fs::FileExt, net::UnixDatagram, process::CommandExt},
    process::{Command, Stdio},
    time::{Duration, Instant},
};

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::{net::unix::pipe, time::timeout};

/// Runs a test in a process of its own, from a copy of this program that the test may replace.
fn run_apart(module: &str, test: &str) {
    let program = std::env::current_exe().unwrap();
    let dir = tempfile::tempdir_in(program.parent().unwrap()).unwrap();
    let copy = dir.path().join("copy");
    // Another program copies, because a thread that forks would inherit a file that is open for writing.
    assert!(Command::new("cp").args([&program, &copy]).status().unwrap().success());
    let name = format!("{}::{test}", module.split_once("::").unwrap().1);
    let output = Command::new(copy).args(["--exact", &name]).output().unwrap();
    assert!(String::from_utf8_lossy(&output.stdout).contains("1 passed"), "{output:?}");
}

/// Whether the test runs in such a process.
fn is_apart() -> bool {
    std::env::current_exe().unwrap().ends_with("copy")
}

macro_rules! tests_of {
    ($side:ident) => {
        mod $side {
            use crate::tests::*;
            use crate::$side::*;

            #[test]
            fn allocating_extends_a_file_and_never_cuts_it() {
                let mut file = tempfile::tempfile().unwrap();
                file.write_all(b"content").unwrap();
                for len in [0, 5_000, 3] {
                    allocate(&file, len).unwrap();
                }
                assert_eq!(file.metadata().unwrap().len(), 5_000);
                file.sync_data().unwrap();
                drop_cache(&file).unwrap();
                let mut out = [1; 9];
                file.read_exact_at(&mut [0; 5_000], 0).unwrap();
                assert!(poll_read_exact_at(&file, &mut out, 0).unwrap().is_ready());
                assert_eq!(&out, b"content\0\0");
                assert!(!poll_read_exact_at(&file, &mut out, 4_999).is_ok_and(|read| read.is_ready()));
            }

            #[test]
            fn a_process_is_listed_with_its_parent_until_it_exits() {
                if !is_apart() {
                    return run_apart(module_path!(), "a_process_is_listed_with_its_parent_until_it_exits");
                }
                adopt_orphans().unwrap();
                rename_process("a) Z 1 (b");
                let (own_id, mut cat) =
                    (std::process::id(), Command::new("cat").stdin(Stdio::piped()).spawn().unwrap());
                let children = || Vec::from_iter(processes().unwrap().into_iter().filter(|it| it.1 == own_id));
                assert_eq!(children(), [(cat.id(), own_id)]);
                assert!(processes().unwrap().contains(&(own_id, std::os::unix::process::parent_id())));
                cat.kill().unwrap();
                while !children().is_empty() {}
                cat.wait().unwrap();
            }

            #[test]
            fn the_boot_has_an_id_and_a_clock_on_its_own_system() {
                let uname = Command::new("uname").output().unwrap().stdout;
                assert_eq!(boot_id().is_some(), uname.trim_ascii() == NAME.as_bytes());
                assert_eq!(boot_id(), boot_id());
                let before = since_boot();
                assert!(!before.is_zero() && before <= since_boot());
            }

            #[test]
            fn a_thread_of_low_priority_leaves_the_others_theirs() {
                let before = rustix::process::nice(0).unwrap();
                std::thread::scope(|scope| scope.spawn(lower_thread_priority).join().unwrap()).unwrap();
                assert_eq!(rustix::process::nice(0).unwrap(), before);
            }

            #[test]
            fn the_process_knows_its_limit_its_files_and_its_executable() {
                if !is_apart() {
                    return run_apart(module_path!(), "the_process_knows_its_limit_its_files_and_its_executable");
                }
                // The default of macOS.
                setrlimit(Resource::Nofile, Rlimit { current: Some(256), ..getrlimit(Resource::Nofile) }).unwrap();
                raise_open_files_max();
                let before = usage();
                let files: Vec<_> = (0..300).map(|_| fs::File::open("/dev/null").unwrap()).collect();
                assert_eq!(usage().open_files.unwrap(), before.open_files.unwrap() + files.len() as u64);
                assert!(usage().processor_seconds.unwrap() >= before.processor_seconds.unwrap());

                note_executable();
                assert!(!is_executable_replaced());
                let program = std::env::current_exe().unwrap();
                fs::write(program.with_extension("new"), "").unwrap();
                fs::rename(program.with_extension("new"), program).unwrap();
                assert!(is_executable_replaced());
            }

            #[test]
            fn only_a_shell_at_its_prompt_is_interactive() {
                if !is_apart() {
                    return run_apart(module_path!(), "only_a_shell_at_its_prompt_is_interactive");
                }
                // Otherwise the shell would take over the terminal of the person who runs the tests.
                rustix::process::setsid().unwrap();
                let script = "echo started; read line";
                for (name, arguments, expected) in [
                    ("/bin/bash", &["--norc", "-i"][..], Some("bash")),
                    ("-bash", &["--noprofile", "-i"], Some("bash")),
                    ("bash", &["-c", script], None),
                    ("bash", &["/dev/stdin"], None),
                ] {
                    assert_eq!(
                        ask_about_bash(name, arguments, interactive_shell).as_deref(),
                        expected,
                        "{arguments:?}"
                    );
                }
                assert_eq!(interactive_shell(std::process::id()), None);
            }

            #[test]
            fn a_file_that_is_reopened_for_direct_writes_is_the_same_file() {
                let file = tempfile::tempfile().unwrap();
                match reopen_direct(&file) {
                    Ok(direct) => assert_eq!(direct.set_len(5).and(file.metadata()).unwrap().len(), 5),
                    Err(error) => {
                        use std::io::ErrorKind::{InvalidInput, Unsupported};
                        assert!(matches!(error.kind(), InvalidInput | Unsupported), "{error}");
                    }
                }
            }

            #[test]
            fn a_hole_frees_its_blocks_or_is_unsupported() {
                use std::os::unix::fs::MetadataExt;
                let file = tempfile::tempfile().unwrap();
                file.write_all_at(&[1; 1 << 20], 0).unwrap();
                match punch_hole(&file, 0, 1 << 19) {
                    Ok(()) => assert!(file.metadata().unwrap().blocks() * 512 < 3 << 18),
                    Err(error) => assert_eq!(error.kind(), std::io::ErrorKind::Unsupported),
                }
                assert_eq!(file.metadata().unwrap().len(), 1 << 20);
            }

            #[test]
            fn a_socket_is_found_by_its_path() {
                let dir = tempfile::tempdir().unwrap();
                let path = dir.path().join("socket");
                let socket = UnixDatagram::bind(&path).unwrap();
                let address = socket_address(path.to_str().unwrap()).unwrap();
                UnixDatagram::unbound().unwrap().send_to_addr(b"ready", &address).unwrap();
                assert_eq!(socket.recv(&mut [0; 9]).unwrap(), 5);
            }

            #[tokio::test]
            async fn a_pipe_is_awaited_until_its_reader_has_gone() {
                let (writer, reader) = pipe::pipe().unwrap();
                let mut gone = std::pin::pin!(reader_gone(&writer));
                assert!(timeout(Duration::from_millis(10), &mut gone).await.is_err());
                drop(reader);
                gone.await.unwrap();
            }

            #[tokio::test]
            async fn an_alarm_waits_as_long_as_it_is_told_each_time() {
                let alarm = Alarm::new().unwrap();
                let start = Instant::now();
                for millis in [0, 3, 3, 7] {
                    let at = start + Duration::from_millis(millis);
                    alarm.until(at).await;
                    assert!(Instant::now() >= at);
                }
                // A wait that was cancelled must not end the next wait early.
                tokio::select! {
                    biased;
                    () = alarm.until(Instant::now() + Duration::from_millis(1)) => {}
                    () = std::future::ready(()) => {}
                }
                let at = Instant::now() + Duration::from_millis(5);
                alarm.until(at).await;
                assert!(Instant::now() >= at);
            }
        }
    };
}

#[cfg(target_os = "linux")]
tests_of!(linux);
tests_of!(macos);

/// Starts bash under this name, and asks about its process once it runs commands.
fn ask_about_bash<T>(name: &str, arguments: &[&str], ask: impl Fn(u32) -> T) -> T {
    let mut bash = Command::new("bash");
    bash.arg0(name).args(arguments).env("HISTFILE", "/dev/null");
    let mut bash = bash.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap();
    if arguments[0] != "-c" {
        writeln!(bash.stdin.as_ref().unwrap(), "echo started").unwrap();
    }
    assert!(BufReader::new(bash.stdout.as_mut().unwrap()).lines().any(|line| line.unwrap().ends_with("started")));
    let answer = ask(bash.id());
    bash.wait().unwrap();
    answer
}
