//! HTTP callers. They use a bare connection, so that a drill can see the service react to a
//! hang-up.

use std::io;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::DEADLINE;

pub const CENTS: usize = 5;

pub fn top_up(id: usize) -> String {
    format!("POST /accounts/1/top-ups/{id}?cents={CENTS}")
}

pub fn order(id: usize) -> String {
    format!("POST /orders/{id}?cents={CENTS}")
}

/// One request for each handler.
pub fn purchase(id: usize) -> [String; 3] {
    [top_up(id), order(id), format!("GET /prices/{id}")]
}

/// The status of the response, if there is one.
pub async fn ask(port: u16, request: &str) -> Option<u16> {
    Caller::send(port, request).await.ok()?.status().await
}

pub struct Caller(TcpStream);

impl Caller {
    pub async fn send(port: u16, request: &str) -> io::Result<Self> {
        let mut stream = TcpStream::connect(("127.0.0.1", port)).await?;
        stream
            .write_all(
                format!("{request} HTTP/1.1\r\nHost: shop\r\nConnection: close\r\n\r\n").as_bytes(),
            )
            .await?;
        Ok(Self(stream))
    }

    pub async fn status(self) -> Option<u16> {
        self.response().await?.split(' ').nth(1)?.parse().ok()
    }

    /// The whole response, with its head.
    pub async fn response(mut self) -> Option<String> {
        let mut response = String::new();
        timeout(DEADLINE, self.0.read_to_string(&mut response))
            .await
            .expect("the request ends")
            .ok()?;
        Some(response)
    }

    /// Returns once the service has closed its side too, and so has dropped the handler.
    pub async fn hang_up(mut self) {
        self.0.shutdown().await.expect("an open connection");
        assert_eq!(self.status().await, None);
    }
}
