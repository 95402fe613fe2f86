//! A TCP proxy on loopback that delays each direction. It uses threads, because tokio's timers round
//! up to a millisecond.

use std::{
    io::{self, Read as _, Write as _},
    net::{Ipv4Addr, Shutdown, TcpListener, TcpStream},
    sync::mpsc,
    thread,
    time::Duration,
};

use super::now;

/// Maximum number of reads in transit in one direction.
const IN_TRANSIT_MAX: usize = 1_024;

/// Returns a port at which `port` is reached with `delay` each way. The proxy ends with the process.
pub fn delayed_port(port: u16, delay: Duration) -> io::Result<u16> {
    if delay.is_zero() {
        return Ok(port);
    }
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    let own = listener.local_addr()?.port();
    let connect = move |client: TcpStream| {
        let server = TcpStream::connect((Ipv4Addr::LOCALHOST, port))?;
        forward(client.try_clone()?, server.try_clone()?, delay)?;
        forward(server, client, delay)
    };
    // A client whose server is not up yet is disconnected, and retries.
    thread::spawn(move || listener.incoming().flatten().for_each(|client| drop(connect(client))));
    Ok(own)
}

#[allow(clippy::disallowed_methods, reason = "a bench measures real time")]
fn forward(mut from: TcpStream, mut to: TcpStream, delay: Duration) -> io::Result<()> {
    to.set_nodelay(true)?;
    let (sender, in_transit) = mpsc::sync_channel(IN_TRANSIT_MAX);
    thread::spawn(move || {
        let mut buffer = vec![0; 64 << 10];
        while let Ok(len @ 1..) = from.read(&mut buffer)
            && let Some(bytes) = buffer.get(..len)
            && sender.send((now() + delay, bytes.to_vec())).is_ok()
        {}
    });
    thread::spawn(move || {
        let written = in_transit.into_iter().try_for_each(|(due, bytes)| {
            thread::sleep(due.saturating_duration_since(now()));
            to.write_all(&bytes)
        });
        to.shutdown(Shutdown::Both).and(written)
    });
    Ok(())
}
