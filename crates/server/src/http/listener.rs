//! Taking connections: nobody who is slow, or opens many, keeps others out.

use super::tls;
use axum::Router;
use axum::body::Body;
use axum::extract::ConnectInfo;
use axum::http::Request;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::ServerConfig;
use tokio_util::either::Either;
use tokio_util::sync::CancellationToken;
use tower::ServiceExt;

/// How long those who look on have to go when the daemon ends.
const LAST_WORDS: Duration = Duration::from_secs(2);

/// Who is at the other end.
#[derive(Debug, Clone)]
pub struct ClientPeer {
    pub address: SocketAddr,
    /// The common name of a certificate that our authority has signed.
    pub certificate: Option<String>,
}

#[derive(Debug, Clone, Copy)]
pub struct ConnectionLimits {
    /// How long somebody may take to agree on a key, and then to say what he wants.
    pub patience: Duration,
    /// Connections of one address, and of all.
    pub each: usize,
    pub all: usize,
    /// Through it come those of many.
    pub proxy: Option<IpAddr>,
}

impl Default for ConnectionLimits {
    fn default() -> Self {
        Self {
            patience: Duration::from_secs(10),
            each: 100,
            all: 1000,
            proxy: None,
        }
    }
}

/// How many connections each address has.
struct ConnectionLimiter {
    limits: ConnectionLimits,
    taken: Mutex<HashMap<IpAddr, usize>>,
}

/// Free again when it is dropped.
struct ConnectionPermit {
    of: IpAddr,
    places: Arc<ConnectionLimiter>,
}

impl ConnectionLimiter {
    fn lock_counts(&self) -> MutexGuard<'_, HashMap<IpAddr, usize>> {
        self.taken.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn take(self: &Arc<Self>, of: IpAddr) -> Option<ConnectionPermit> {
        let mut taken = self.lock_counts();
        let all: usize = taken.values().sum();
        let its = taken.get(&of).copied().unwrap_or_default();
        let each = match self.limits.proxy {
            Some(proxy) if proxy == of => self.limits.all,
            _ => self.limits.each,
        };
        if all >= self.limits.all || its >= each {
            return None;
        }
        taken.insert(of, its + 1);
        Some(ConnectionPermit {
            of,
            places: Arc::clone(self),
        })
    }
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        let mut taken = self.places.lock_counts();
        match taken.get_mut(&self.of) {
            Some(its) if *its > 1 => *its -= 1,
            _ => {
                taken.remove(&self.of);
            }
        }
    }
}

/// Answer requests until it is cancelled. Those that are over a limit are closed at once.
pub async fn serve(
    listener: TcpListener,
    config: Option<ServerConfig>,
    router: Router,
    limits: ConnectionLimits,
    cancel: CancellationToken,
) {
    let acceptor = config.map(|config| TlsAcceptor::from(Arc::new(config)));
    let places = Arc::new(ConnectionLimiter {
        limits,
        taken: Mutex::default(),
    });
    let mut open = JoinSet::new();
    loop {
        let accepted = tokio::select! {
            accepted = listener.accept() => accepted,
            Some(_) = open.join_next() => continue,
            () = cancel.cancelled() => break,
        };
        let Ok((stream, address)) = accepted else {
            // No more files may be open: some will be closed soon.
            sleep(Duration::from_millis(200)).await;
            continue;
        };
        // An address of IPv4 looks otherwise at a socket for both.
        let address = SocketAddr::new(address.ip().to_canonical(), address.port());
        let Some(place) = places.take(address.ip()) else {
            continue;
        };
        let (acceptor, router, cancel) = (acceptor.clone(), router.clone(), cancel.clone());
        open.spawn(async move {
            let _place = place;
            serve_connection(stream, address, acceptor, router, limits.patience, &cancel).await;
        });
    }
    let all_gone = async { while open.join_next().await.is_some() {} };
    timeout(LAST_WORDS, all_gone).await.ok();
}

/// One connection, until either side has enough of it.
async fn serve_connection(
    stream: TcpStream,
    address: SocketAddr,
    acceptor: Option<TlsAcceptor>,
    router: Router,
    patience: Duration,
    cancel: &CancellationToken,
) {
    stream.set_nodelay(true).ok();
    let (io, certificate) = match acceptor {
        None => (Either::Left(stream), None),
        Some(acceptor) => match timeout(patience, acceptor.accept(stream)).await {
            Ok(Ok(stream)) => {
                let name = tls::name(&stream);
                (Either::Right(stream), name)
            }
            _ => return,
        },
    };
    let peer = ClientPeer {
        address,
        certificate,
    };
    let answer = service_fn(|request: Request<Incoming>| {
        let mut request = request.map(Body::new);
        request.extensions_mut().insert(ConnectInfo(peer.clone()));
        router.clone().oneshot(request)
    });
    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(patience)
        .serve_connection(TokioIo::new(io), answer);
    let mut connection = pin!(connection);
    tokio::select! {
        _ = connection.as_mut() => {}
        () = cancel.cancelled() => {
            connection.as_mut().graceful_shutdown();
            connection.await.ok();
        }
    }
}
