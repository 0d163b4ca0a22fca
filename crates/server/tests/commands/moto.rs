//! `moto`, which stands in for S3, with the bucket `backups`.

use std::{
    fs::{self, File},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
};

use crate::{
    harness::{self_signed, skip, wait_for},
    tour::programs,
};

/// Killed when dropped.
pub(crate) struct Moto {
    child: Child,
    pub(crate) url: String,
    pub(crate) certificate: PathBuf,
}

impl Moto {
    /// Keeps its files in `home`. Where it is not installed, reports the test as skipped and returns `None`.
    pub(crate) fn start(home: &Path) -> Option<Self> {
        let program = programs().join("../moto/bin/moto_server");
        if !program.exists() {
            skip(&format!("{} does not exist; test.sh shows how to install moto", program.display()));
            return None;
        }
        let ([certificate, key], said) = (self_signed(home), home.join("moto.log"));
        let mut command = Command::new(program);
        command.args(["-H", "127.0.0.1", "-p", "0", "-c"]).arg(&certificate).arg("-k").arg(key);
        let child = command.stdout(Stdio::null()).stderr(File::create(&said).unwrap()).spawn().unwrap();
        let mut moto = Self { child, url: String::new(), certificate };
        moto.url = wait_for("moto's port", || {
            let said = fs::read_to_string(&said).unwrap();
            Some(format!("https://localhost:{}", said.split_once("https://127.0.0.1:")?.1.split_once('\n')?.0))
        });
        moto.curl("PUT", "");
        Some(moto)
    }

    pub(crate) fn curl(&self, method: &str, path: &str) -> Vec<u8> {
        let mut curl = Command::new("curl");
        curl.args(["-sSf", "--noproxy", "*", "--aws-sigv4", "aws:amz:us-east-1:s3", "-u", "id:secret", "-X", method]);
        let output =
            curl.arg("--cacert").arg(&self.certificate).arg(format!("{}/backups{path}", self.url)).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        output.stdout
    }

    pub(crate) fn listing(&self) -> String {
        String::from_utf8(self.curl("GET", "?list-type=2")).unwrap()
    }
}

impl Drop for Moto {
    fn drop(&mut self) {
        drop(self.child.kill());
        drop(self.child.wait());
    }
}
