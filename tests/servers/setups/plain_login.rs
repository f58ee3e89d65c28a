//! `redis://` for a server that speaks TLS.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::thread;

use clients::ms;
use harness::{PREFIX, Server};
use redquorum::Redlock;

const PASSWORD: &str = "S3ntinel";

/// Forwards a port to `server`. Returns that port, and all that clients have sent to it.
fn wiretap(server: &Server) -> (u16, Arc<Mutex<String>>) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let port = listener.local_addr().expect("an address").port();
    let (target, seen) = (server.port(), Arc::<Mutex<String>>::default());
    let recorded = seen.clone();
    thread::spawn(move || {
        for mut client in listener.incoming().flatten() {
            let Ok(mut server) = TcpStream::connect(("127.0.0.1", target)) else { return };
            let [mut replies, mut back] = [&server, &client].map(|it| it.try_clone().unwrap());
            thread::spawn(move || {
                let _ = std::io::copy(&mut replies, &mut back);
                back.shutdown(Shutdown::Write)
            });

            let recorded = recorded.clone();
            thread::spawn(move || {
                let mut bytes = [0; 4096];
                while let Ok(length @ 1..) = client.read(&mut bytes) {
                    recorded.lock().unwrap().push_str(&String::from_utf8_lossy(&bytes[..length]));
                    let _ = server.write_all(&bytes[..length]);
                }
            });
        }
    });
    (port, seen)
}

#[tokio::test]
async fn a_tls_server_is_sent_no_password_in_clear_text() {
    if !Server::supports_tls() {
        return harness::skip("the server has no TLS");
    }
    let server = Server::builder().tls().start();

    for address in ["redis://:PASSWORD@HOST", "redis+cluster://app:PASSWORD@HOST?confirm=0"] {
        let (port, seen) = wiretap(&server);
        let url =
            address.replace("PASSWORD", PASSWORD).replace("HOST", &format!("127.0.0.1:{port}"));
        let builder = Redlock::builder().node(url).prefix("{locks}:").startup_timeout(ms(1_000));

        let error = builder.build().await.expect_err("no TLS");

        let seen = seen.lock().unwrap().clone();
        assert!(!seen.is_empty() && !seen.contains(PASSWORD), "{address}: {seen:?}");
        let is_direct = address.starts_with("redis://");
        assert!(!is_direct || format!("{error:#}").contains("rediss://"), "{error:#}");
    }
}

#[tokio::test]
async fn only_a_login_is_preceded_by_a_ping() {
    let server = Server::start();
    server.command(&["ACL", "SETUSER", "app", "on", &format!(">{PASSWORD}"), "~*", "&*", "+@all"]);

    for (user, password) in [(None, None), (Some("app"), Some(PASSWORD))] {
        let (port, seen) = wiretap(&server);
        let url = server.url_at(port, user, password, 0);
        let redlock = Redlock::builder().node(url).prefix(PREFIX).build().await.expect("connected");

        redlock.acquire("k").await.expect("free").release().await.expect("released");
        let seen = seen.lock().unwrap().clone();
        assert_eq!(seen.starts_with("*1\r\n$4\r\nPING\r\n"), password.is_some(), "{seen:?}");
    }
}
