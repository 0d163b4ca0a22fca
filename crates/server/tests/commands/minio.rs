//! MinIO, a real S3-compatible service. Unlike `moto`, it verifies signatures and checksums.

use std::{
    fs::{self, File},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
};

use crate::{
    harness::{skip, wait_for},
    tour::programs,
};

const USER: &str = "tester";
pub(crate) const SECRET: &str = "the-buckets-secret";

/// Writes the file `credentials` in `home`, as an editor on Windows would. The token may be empty.
pub(crate) fn write_credentials(home: &Path, token: &str) -> PathBuf {
    let file = home.join("credentials");
    let keys = format!("aws_access_key_id = {USER}\r\naws_secret_access_key = {SECRET}\r\n");
    fs::write(&file, format!("\u{feff}[default]\r\n{keys}aws_session_token = {token}\r\n")).unwrap();
    file
}

/// Killed when dropped.
pub(crate) struct Minio {
    child: Child,
    pub(crate) url: String,
}

impl Minio {
    /// Keeps its files in `home`. Where it is not installed, reports the test as skipped and returns `None`.
    pub(crate) fn start(home: &Path) -> Option<Self> {
        let (program, log) = (programs().join("../minio/bin/minio"), home.join("minio.log"));
        if !program.exists() {
            skip(&format!("{} does not exist; test.sh shows how to install MinIO", program.display()));
            return None;
        }
        let mut command = Command::new(program);
        command.args(["server", "--address", "127.0.0.1:0"]).arg(home.join("minio")).env_clear().env("HOME", home);
        command.envs([("MINIO_ROOT_USER", USER), ("MINIO_ROOT_PASSWORD", SECRET)]);
        command.envs([("MINIO_UPDATE", "off"), ("MINIO_BROWSER", "off")]);
        let child = command.stdout(Stdio::null()).stderr(File::create(&log).unwrap()).spawn().unwrap();
        let mut minio = Self { child, url: String::new() };
        minio.url = wait_for("MinIO's port", || {
            let said = fs::read_to_string(&log).unwrap();
            Some(format!("http://{}", said.split_once("API: http://")?.1.split_once('\n')?.0.trim()))
        });
        Some(minio)
    }

    /// Sends a `PUT` with these further arguments of curl.
    pub(crate) fn put(&self, path: &str, arguments: &[&str]) {
        let mut curl = Command::new("curl");
        curl.args(["-sS", "--fail-with-body", "--retry", "6", "--noproxy", "*", "-X", "PUT"]).args(arguments);
        curl.args(["--aws-sigv4", "aws:amz:us-east-1:s3", "-u", &format!("{USER}:{SECRET}")]);
        curl.args(["-H", "x-amz-content-sha256: UNSIGNED-PAYLOAD", "-H", "content-type: application/xml"]);
        let output = curl.arg(format!("{}/{path}", self.url)).output().unwrap();
        assert!(output.status.success(), "{output:?}");
    }

    /// Creates a bucket that locks each object for a day.
    pub(crate) fn create_locked(&self, name: &str) {
        self.put(name, &["-H", "x-amz-bucket-object-lock-enabled: true"]);
        let rule = "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled><Rule><DefaultRetention>\
                    <Mode>COMPLIANCE</Mode><Days>1</Days></DefaultRetention></Rule></ObjectLockConfiguration>";
        self.put(&format!("{name}?object-lock="), &["--data", rule]);
    }
}

impl Drop for Minio {
    fn drop(&mut self) {
        drop(self.child.kill());
        drop(self.child.wait());
    }
}
