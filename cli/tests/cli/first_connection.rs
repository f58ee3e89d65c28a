//! Each fault that keeps a first connection from working, and what `build`, a lazy client's first
//! lock and `doctor` say of it.

#![cfg(target_os = "linux")]

use std::io::{Read, Write};
use std::net::{Ipv4Addr, TcpListener};
use std::path::PathBuf;
use std::thread;

use harness::{
    Certificate, Lookups, NameServer, Network, PREFIX, Proxy, Server, server_where, skip,
};
use redquorum::{Health, Redlock, RedlockBuilder};

use crate::causes::failing_proxy;
use crate::support::{TIMEOUT, diagnose};

/// Pieces of advice. A row's messages may have only those that it lists.
const ADVICE: [&str; 12] = [
    "build_lazy",
    "start the server",
    "password",
    "rediss://",
    "--tls-roots",
    "--tls-cert",
    "tls_name",
    "renew",
    "large packets",
    "UNPAUSE",
    "DNS",
    "maxclients",
];

#[derive(Clone, Default)]
struct Row {
    url: String,
    roots: Option<PathBuf>,
    /// The client's certificate and key.
    identity: Option<[PathBuf; 2]>,
    /// What the first line of `build`'s error says.
    cause: &'static str,
    /// Whether a lock's first line says only that the node is not connected.
    is_plain_outage: bool,
    /// What the client has seen. All three must say it.
    seen: &'static str,
    /// What `doctor` says instead, if it has seen more.
    seen_by_doctor: Option<&'static str>,
    /// The advice that can help. Each piece must be given.
    advice: &'static [&'static str],
}

fn row(
    url: String,
    cause: &'static str,
    seen: &'static str,
    advice: &'static [&'static str],
) -> Row {
    Row { url, cause, seen, advice, ..Row::default() }
}

impl Row {
    fn plain_outage(self) -> Self {
        Self { is_plain_outage: true, ..self }
    }

    fn trusting(self, server: &Server) -> Self {
        Self { roots: Some(server.ca().into()), ..self }
    }

    fn presenting(self, server: &Server) -> Self {
        Self {
            identity: Some(
                ["server.pem", "server.key"].map(|name| server.ca().with_file_name(name)),
            ),
            ..self
        }
    }

    fn builder(&self) -> RedlockBuilder {
        let builder = Redlock::builder().node(&self.url).prefix(PREFIX);
        #[cfg(feature = "tls")]
        let builder = self.roots.iter().fold(builder, RedlockBuilder::tls_root_certificates_file);
        #[cfg(feature = "tls")]
        let builder = self
            .identity
            .iter()
            .fold(builder, |it, [cert, key]| it.tls_client_certificate_files(cert, key));
        builder
    }

    fn doctor(&self) -> String {
        let files = self.roots.iter().chain(self.identity.iter().flatten());
        let flags = ["--tls-roots", "--tls-cert", "--tls-key"].into_iter().zip(files);
        let flags: Vec<_> =
            flags.flat_map(|(flag, file)| [flag, file.to_str().expect("UTF-8")]).collect();
        let (_, _, report) = diagnose(std::slice::from_ref(&self.url), &flags);
        let findings = report["findings"].as_array().expect("findings");
        let causes = findings
            .iter()
            .filter(|finding| finding["fault"] != "no-majority" && finding["fault"] != "one-node");
        causes.map(|finding| format!("{} => {}; ", finding["what"], finding["mend"])).collect()
    }

    /// Returns all that was said, if any of it is wrong.
    #[tokio::main(flavor = "current_thread")]
    async fn check(&self) -> Option<String> {
        let build = self.builder().build().await.expect_err("no node");
        let lazy = self.builder().build_lazy().expect("a lazy client");
        harness::eventually(TIMEOUT, "an attempt fails", || {
            matches!(lazy.nodes()[0].health, Health::Down(_))
        })
        .await;
        let lock = lazy.try_acquire("k").await.expect_err("no node");
        drop(lazy);
        let doctor = self.doctor();

        let said = format!("\n  build: {build:#}\n  lock: {lock:#}\n  doctor: {doctor}");
        println!("{}{said}", self.url);
        let mut expected = vec![
            (build.to_string(), self.cause),
            (
                lock.to_string(),
                if self.is_plain_outage { "n1 is not connected" } else { self.cause },
            ),
            (format!("{build:#}"), self.seen),
            (format!("{lock:#}"), self.seen),
            (doctor, self.seen_by_doctor.unwrap_or(self.seen)),
        ];
        expected.extend(self.advice.iter().map(|advice| (said.clone(), *advice)));
        let missing =
            expected.iter().filter(|(text, part)| !text.contains(part)).map(|(_, part)| *part);
        let useless = ADVICE
            .into_iter()
            .filter(|advice| said.contains(advice) && !self.advice.contains(advice));
        let (missing, useless): (Vec<_>, Vec<_>) = (missing.collect(), useless.collect());
        let is_right = missing.is_empty() && useless.is_empty();
        (!is_right).then(|| format!("missing {missing:?}, useless {useless:?}: {}{said}", self.url))
    }
}

/// The rows mostly wait, so they run at once.
#[track_caller]
fn assert_rows(rows: &[Row]) {
    let wrong: Vec<_> = thread::scope(|scope| {
        let checks: Vec<_> = rows.iter().map(|row| scope.spawn(|| row.check())).collect();
        checks.into_iter().filter_map(|check| check.join().expect("no panic")).collect()
    });
    assert!(wrong.is_empty(), "{} of {} rows:\n{}", wrong.len(), rows.len(), wrong.join("\n"));
}

/// Starts a service that gives this reply to any request, and returns its host and port.
fn other_service(reply: &'static str) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = listener.local_addr().expect("bound").to_string();
    thread::spawn(move || {
        for mut client in listener.incoming().flatten() {
            thread::spawn(move || {
                while client.read(&mut [0; 4096]).is_ok_and(|length| length > 0) {
                    let _ = client.write_all(reply.as_bytes());
                }
            });
        }
    });
    address
}

fn with_tls(url: String) -> String {
    url.replace("redis:", "rediss:")
}

#[test]
fn each_fault_is_named_with_only_the_advice_that_can_help() {
    let Some(network) = Network::enter() else { return };
    let modern = server_where(|version| version.at_least((7, 0), (0, 0)));
    let Some(modern) = modern.filter(|_| cfg!(feature = "tls") && Server::supports_tls()) else {
        return skip("needs TLS and Redis 7");
    };
    let dns = NameServer::start(&network);
    let [plain, dead, frozen, firewalled, behind_vpn, full] = [(); 6].map(|()| Server::start());
    dead.kill9();
    frozen.freeze();
    full.command(&["CONFIG", "SET", "maxclients", "1"]);
    let drops = [
        network.block(Ipv4Addr::LOCALHOST, firewalled.port()),
        network.drop_large_packets(behind_vpn.port(), 600),
    ];
    if let Some(Err(why)) = drops.iter().find(|drops| drops.is_err()) {
        return skip(why);
    }
    let sidecar = Proxy::start(&dead);
    let ingress = other_service("HTTP/1.1 400 Bad Request\r\nContent-Length: 0\r\n\r\n");
    let ssh = other_service("SSH-2.0-example\r\n");
    let guarded = Server::builder().args(["--requirepass", "s3cret"]).start();
    network.plug_in("node");
    let protected = Server::builder().binary(modern).host("node").start();
    protected.command(&["CONFIG", "SET", "protected-mode", "yes"]);
    let sentinel = Server::builder().sentinel().start();
    let [tls, misnamed, expired] =
        [Certificate::Good, Certificate::OtherName, Certificate::Expired]
            .map(|kind| Server::builder().tls_with(kind).start());
    let mutual = Server::builder().tls().args(["--tls-auth-clients", "yes"]).start();
    let failing = failing_proxy("ERR upstream failure");
    let mutual_sentinel =
        Server::builder().tls().sentinel().args(["--tls-auth-clients", "yes"]).start();
    let by_name = || "redis://locks.redquorum.test".to_owned();

    assert_rows(&[
        row(dead.url(), "nothing listens", "refused", &["build_lazy", "start the server"])
            .plain_outage(),
        row(
            firewalled.url(),
            "does not reply",
            "no connection within",
            &["build_lazy", "start the server"],
        )
        .plain_outage(),
        row(
            "unix:///nonexistent/redis.sock".into(),
            "nothing listens",
            "No such file",
            &["build_lazy", "start the server"],
        )
        .plain_outage(),
        row(by_name(), "not resolved", "lookup", &["build_lazy", "DNS"]),
        row(
            frozen.url(),
            "accepts connections",
            "no connection within",
            &["build_lazy", "proxy may", "large packets"],
        ),
        Row {
            seen_by_doctor: Some("replies to PING, but not to INFO"),
            ..row(
                behind_vpn.url(),
                "accepts connections",
                "no connection within",
                &["build_lazy", "large packets"],
            )
        },
        row(sidecar.url(), "closes each connection", "proxy", &["build_lazy", "rediss://"]),
        row(
            with_tls(sidecar.url()),
            "closes each connection",
            "proxy",
            &["build_lazy", "--tls-cert", "tls_name"],
        )
        .trusting(&tls),
        row(
            tls.url().replace("rediss:", "redis:"),
            "TLS",
            "if the port has TLS",
            &["build_lazy", "rediss://"],
        ),
        row(
            with_tls(plain.url()),
            "no TLS",
            "tls-port",
            &["build_lazy", "rediss://", "large packets"],
        )
        .trusting(&tls),
        row(format!("redis://{ingress}"), "HTTP", "HTTP", &[]),
        row(format!("redis://:s3cret@{ingress}/2"), "HTTP", "HTTP", &[]),
        row(format!("redis+sentinel://{ingress}/main"), "HTTP", "HTTP", &[]),
        row(format!("rediss://{ingress}"), "not in TLS", "not in TLS", &[]).trusting(&tls),
        row(
            format!("redis://{ssh}"),
            "not in the Redis protocol",
            "not in the Redis protocol",
            &[],
        ),
        row(tls.url(), "certificate", "invalid peer certificate", &["--tls-roots"])
            .trusting(&mutual),
        row(misnamed.url(), "certificate for another name", "elsewhere.example", &["tls_name"])
            .trusting(&misnamed),
        row(expired.url(), "certificate that has expired", "expired", &["renew"])
            .trusting(&expired),
        row(mutual.url(), "client certificate", "CertificateRequired", &["--tls-cert"])
            .trusting(&mutual),
        row(mutual.url(), "has refused this one", "alert", &["all nodes must trust", "--tls-cert"])
            .trusting(&mutual)
            .presenting(&tls),
        row(guarded.url(), "rejected the login", "NOAUTH", &["password"]),
        row(
            guarded.url_with(None, Some("wrong"), 0),
            "rejected the login",
            "WRONGPASS",
            &["password"],
        ),
        row(
            format!("redis://node:{}", protected.port()),
            "protected mode",
            "DENIED",
            &["password"],
        ),
        row(
            full.url(),
            "too many connections",
            "max number of clients",
            &["build_lazy", "maxclients"],
        ),
        row(plain.url_with(None, None, 99), "lacks the database", "out of range", &[]),
        row(format!("redis://:s3cret@{failing}"), "not known", "upstream failure", &["build_lazy"])
            .plain_outage(),
        row(
            format!("rediss+sentinel://127.0.0.1:{}/main", mutual_sentinel.port()),
            "client certificate",
            "CertificateRequired",
            &["--tls-cert"],
        )
        .trusting(&mutual_sentinel),
        row(sentinel.url(), "is a Sentinel", "Sentinel", &[]),
    ]);
    dns.set(Lookups::Held);
    assert_rows(&[row(by_name(), "not resolved", "lookup", &["build_lazy", "DNS"])]);
}
