//! A MinIO server on loopback with one bucket, behind the fault proxy. curl is the independent S3 client.

use super::fault_proxy::{Fault, FaultProxy};
use crate::support::{Pair, eventually_with_logs, free_port, require};
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use tempfile::TempDir;

const ACCESS_KEY: &str = "test-access-key";
const SECRET_KEY: &str = "test-secret-key";

pub(super) struct Minio {
    child: Child,
    /// The server's own URL, without the proxy.
    endpoint: String,
    ca: Option<PathBuf>,
    pub(super) proxy: FaultProxy,
    dir: TempDir,
}

impl Minio {
    pub(super) const BUCKET: &str = "backups";

    pub(super) fn start() -> Minio {
        Minio::start_with(None)
    }

    /// With a certificate and its CA, the server uses HTTPS and clients connect without the proxy.
    pub(super) fn start_with(tls: Option<(&Pair, &Path)>) -> Minio {
        let installed = Path::new(env!("CARGO_MANIFEST_DIR")).join("target/peers/minio/bin");
        let program = std::env::var_os("MINIO_BIN").map_or(installed, PathBuf::from).join("minio");
        require(&["minio", "curl"]);
        let (dir, port) = (TempDir::new().unwrap(), free_port());
        if let Some((pair, _)) = tls {
            fs::copy(&pair.certificate, dir.path().join("public.crt")).unwrap();
            fs::copy(&pair.key, dir.path().join("private.key")).unwrap();
        }
        let log = File::create(dir.path().join("log")).unwrap();
        let mut command = Command::new(program);
        command.args([
            "server",
            "--quiet",
            "--certs-dir",
            ".",
            "--address",
            &format!("127.0.0.1:{port}"),
            "data",
        ]);
        command.current_dir(dir.path()).env_clear().env("HOME", dir.path());
        command.env("MINIO_ROOT_USER", ACCESS_KEY).env("MINIO_ROOT_PASSWORD", SECRET_KEY);
        // No requests to the vendor, and no second listener.
        command.envs(["MINIO_UPDATE", "MINIO_CALLHOME_ENABLE", "MINIO_BROWSER"].map(|name| (name, "off")));
        // Otherwise MinIO reserves gigabytes of buffers.
        command.env("MINIO_CI_CD", "on");
        let minio = Minio {
            child: command.stdin(Stdio::null()).stdout(log.try_clone().unwrap()).stderr(log).spawn().unwrap(),
            endpoint: format!("{}://127.0.0.1:{port}", if tls.is_some() { "https" } else { "http" }),
            ca: tls.map(|(_, ca)| ca.to_owned()),
            proxy: FaultProxy::start(port),
            dir,
        };
        let log = || fs::read_to_string(minio.dir.path().join("log")).unwrap();
        eventually_with_logs("MinIO creates the bucket", log, || {
            minio.try_curl(&format!("/{}", Minio::BUCKET), &["--request", "PUT"]).status.success()
        });
        minio
    }

    pub(super) fn set(&self, fault: Fault) {
        self.proxy.set(fault);
    }

    pub(super) fn environment(&self) -> Vec<(&'static str, String)> {
        let proxy = format!("http://127.0.0.1:{}", self.proxy.port);
        let mut variables = vec![
            ("AWS_ENDPOINT_URL", if self.ca.is_some() { self.endpoint.clone() } else { proxy.clone() }),
            ("AWS_ACCESS_KEY_ID", ACCESS_KEY.to_owned()),
            ("AWS_SECRET_ACCESS_KEY", SECRET_KEY.to_owned()),
            // Even if a bug loses the credentials, the search for others stays on loopback.
            ("AWS_METADATA_ENDPOINT", proxy),
        ];
        variables.extend(self.ca.iter().map(|ca| ("AWS_CA_BUNDLE", ca.display().to_string())));
        variables
    }

    /// Sends signed requests directly to the server and returns the responses.
    #[track_caller]
    pub(super) fn curl(&self, path: &str, flags: &[&str]) -> Vec<u8> {
        let output = self.try_curl(path, flags);
        assert!(output.status.success() && output.stderr.is_empty(), "{path}: {output:?}");
        output.stdout
    }

    fn try_curl(&self, path: &str, flags: &[&str]) -> Output {
        let mut command = Command::new("curl");
        command.args(["--disable", "--no-progress-meter", "--fail-with-body", "--noproxy", "*"]);
        command.args([
            "--aws-sigv4",
            "aws:amz:us-east-1:s3",
            "--user",
            &format!("{ACCESS_KEY}:{SECRET_KEY}"),
        ]);
        command.args(["--header", "x-amz-content-sha256: UNSIGNED-PAYLOAD"]);
        if let Some(ca) = &self.ca {
            command.arg("--cacert").arg(ca);
        }
        command.args(flags).arg(format!("{}{path}", self.endpoint)).output().expect("curl is installed")
    }
}

impl Drop for Minio {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
