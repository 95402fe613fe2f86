//! A receiver of webhooks on loopback.

use std::sync::{Arc, Mutex};

use serde_json::Value;
use tokio::{
    io::{
        AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _,
        BufReader,
    },
    net::TcpListener,
    task::JoinSet,
};
use tokio_rustls::TlsAcceptor;

use crate::support::{RESPONSE_TIMEOUT, eventually};

#[derive(Debug, Clone)]
pub enum Behaviour {
    Accept,
    Refuse,
    Hang,
    /// Accepts, with a body that never ends.
    Flood,
    Redirect(String),
    /// Responds with the status and the headers that a function chooses for the event.
    Respond(fn(&Value) -> &'static str),
}

#[derive(Debug, Clone)]
pub struct Delivery {
    head: String,
    pub body: Vec<u8>,
}

impl Delivery {
    pub fn header(&self, name: &str) -> &str {
        self.head.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": ")).unwrap()
    }

    pub fn event(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap()
    }
}

type State = Arc<Mutex<(Behaviour, Vec<Delivery>)>>;

pub struct Receiver {
    pub url: String,
    state: State,
    _task: JoinSet<()>,
}

impl Receiver {
    pub async fn start(behaviour: Behaviour) -> Self {
        Self::start_with(behaviour, None).await
    }

    pub async fn start_with(behaviour: Behaviour, tls: Option<TlsAcceptor>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let scheme = if tls.is_some() { "https" } else { "http" };
        let url = format!("{scheme}://{}/hook", listener.local_addr().unwrap());
        let state = Arc::new(Mutex::new((behaviour, Vec::new())));
        let shared = Arc::clone(&state);
        let mut task = JoinSet::new();
        task.spawn(async move {
            let mut connections = JoinSet::new();
            loop {
                let (stream, state) = (listener.accept().await.unwrap().0, Arc::clone(&shared));
                match tls.as_ref() {
                    Some(tls) => {
                        let handshake = tls.accept(stream);
                        connections.spawn(async { serve(handshake.await.ok()?, state).await })
                    }
                    None => connections.spawn(serve(stream, state)),
                };
            }
        });
        Self { url, state, _task: task }
    }

    /// Changes the behaviour, and forgets the deliveries.
    pub fn set(&self, behaviour: Behaviour) {
        *self.state.lock().unwrap() = (behaviour, Vec::new());
    }

    pub fn deliveries(&self) -> Vec<Delivery> {
        self.state.lock().unwrap().1.clone()
    }

    pub async fn wait_for(&self, count: usize) -> Vec<Delivery> {
        let enough = async || Some(self.deliveries()).filter(|all| all.len() >= count);
        eventually(&format!("{count} deliveries"), RESPONSE_TIMEOUT, enough).await
    }
}

async fn serve(stream: impl AsyncRead + AsyncWrite + Unpin, state: State) -> Option<()> {
    let mut stream = BufReader::new(stream);
    loop {
        let mut delivery = Delivery { head: String::new(), body: Vec::new() };
        while !delivery.head.ends_with("\r\n\r\n") {
            stream.read_line(&mut delivery.head).await.ok().filter(|len| *len > 0)?;
        }
        delivery.body = vec![0; delivery.header("content-length").parse().unwrap()];
        stream.read_exact(&mut delivery.body).await.ok()?;
        let behaviour = {
            let mut state = state.lock().unwrap();
            state.1.push(delivery.clone());
            state.0.clone()
        };
        let head = match &behaviour {
            Behaviour::Accept => "204 No Content".to_owned(),
            Behaviour::Refuse => "500 Error\r\ncontent-length: 0".to_owned(),
            Behaviour::Respond(head) => format!("{}\r\ncontent-length: 0", head(&delivery.event())),
            Behaviour::Hang => std::future::pending().await,
            Behaviour::Flood => "200 OK\r\nconnection: close".to_owned(),
            Behaviour::Redirect(url) => {
                format!("307 Moved\r\nlocation: {url}\r\ncontent-length: 0")
            }
        };
        stream.write_all(format!("HTTP/1.1 {head}\r\n\r\n").as_bytes()).await.ok()?;
        if matches!(behaviour, Behaviour::Flood) {
            let chunk = vec![b'x'; 1 << 16];
            loop {
                stream.write_all(&chunk).await.ok()?;
            }
        }
    }
}
