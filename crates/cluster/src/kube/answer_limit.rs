//! Limits the size of responses, so that an API server can't exhaust the controller's memory.

use http::Response;
use http_body_util::Limited;

/// The limit in bytes for one response, and for all pages of a list that is kept in memory.
pub(super) const MAX_RESPONSE_BYTES: usize = 512 << 20;

pub(super) fn limit_body<B>(answer: Response<B>) -> Response<Limited<B>> {
    answer.map(|body| Limited::new(body, MAX_RESPONSE_BYTES))
}

#[cfg(test)]
mod tests {
    use crate::kube::KubeClient;
    use std::io::{Read, Write};
    use std::net::TcpListener;

    /// Proves docs/security.md: "A host's API server cannot exhaust it either".
    #[tokio::test]
    async fn endless_response_is_refused() {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let url = format!("http://{}", listener.local_addr().expect("its address"));
        std::thread::spawn(move || {
            let blanks = vec![b' '; 1 << 20];
            for mut stream in listener.incoming().flatten() {
                stream.read_exact(&mut [0]).expect("a request");
                stream
                    .write_all(b"HTTP/1.1 200 OK\r\n\r\n")
                    .expect("written");
                (0..1024).try_for_each(|_| stream.write_all(&blanks)).ok();
            }
        });

        let config = kube::Config::new(url.parse().expect("a URL"));
        let error = KubeClient::connect_directly(config)
            .await
            .err()
            .expect("refused");
        assert!(
            error.to_string().contains("length limit exceeded"),
            "{error}"
        );
    }
}
