//! A proxy that rewrites commands. For faults of the network, see [`Proxy`](crate::Proxy).

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{Ipv4Addr, Shutdown, TcpListener, TcpStream};
use std::thread;

use crate::Server;

/// Starts a proxy that passes on what `edit` makes of each command's words, and returns its url.
///
/// `edit` may block, which holds back only that connection. The proxy lives as long as the process.
pub fn command_proxy(
    server: &Server,
    edit: impl Fn(Vec<Vec<u8>>) -> Vec<Vec<u8>> + Clone + Send + 'static,
) -> String {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("listen");
    let url = format!("redis://{}", listener.local_addr().expect("an address"));
    let upstream = server.port();
    thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let edit = edit.clone();
            thread::spawn(move || relay(&client, upstream, |words| Some(edit(words)), |_| {}));
        }
    });
    url
}

/// Serves one client until either side closes, or `edit_command` returns `None`.
pub(crate) fn relay(
    client: &TcpStream,
    upstream: u16,
    edit_command: impl Fn(Vec<Vec<u8>>) -> Option<Vec<Vec<u8>>>,
    edit_replies: impl Fn(&mut [u8]) + Send,
) -> io::Result<()> {
    let server = &TcpStream::connect((Ipv4Addr::LOCALHOST, upstream))?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;

    thread::scope(|scope| {
        scope.spawn(|| {
            let _ = relay_replies(server, client, edit_replies);
            client.shutdown(Shutdown::Both)
        });
        let (mut requests, mut server) = (BufReader::new(client), server);
        while let Some(command) = read_command(&mut requests).and_then(&edit_command) {
            server.write_all(&redis::Cmd::new().arg(command).get_packed_command())?;
        }
        server.shutdown(Shutdown::Both)
    })
}

fn relay_replies(
    mut server: &TcpStream,
    mut client: &TcpStream,
    edit: impl Fn(&mut [u8]),
) -> io::Result<()> {
    let mut buffer = vec![0; 1 << 16];
    while let length @ 1.. = server.read(&mut buffer)? {
        edit(&mut buffer[..length]);
        client.write_all(&buffer[..length])?;
    }
    Ok(())
}

fn read_command(from: &mut impl BufRead) -> Option<Vec<Vec<u8>>> {
    fn length(from: &mut impl BufRead) -> Option<usize> {
        from.lines().next()?.ok()?.get(1..)?.parse().ok()
    }
    (0..length(from)?)
        .map(|_| {
            let mut argument = vec![0; length(from)? + 2];
            from.read_exact(&mut argument).ok()?;
            argument.truncate(argument.len() - 2);
            Some(argument)
        })
        .collect()
}
