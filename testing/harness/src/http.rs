//! The [HTTP client](insidb_testkit::http) on a blocking socket. It can also send what no library would.

use std::{
    io::{self, Read, Write},
    net::{SocketAddr, TcpStream},
    path::Path,
    sync::Arc,
    time::Duration,
};

use insidb_testkit::http::{self, Answer, Responses};
use rustls::{ClientConfig, ClientConnection, RootCertStore, Stream};
use rustls_pki_types::{CertificateDer, ServerName, pem::PemObject};

use crate::{PATIENCE, Server};

/// One HTTP connection. `try_request` returns the socket's errors, and `request` panics on them.
pub struct Client {
    stream: TcpStream,
    responses: Responses,
    key: Option<String>,
    accept: &'static str,
}

impl Client {
    pub fn connect(address: SocketAddr) -> Self {
        Self::try_connect(address).unwrap()
    }

    pub fn try_connect(address: SocketAddr) -> io::Result<Self> {
        let stream = TcpStream::connect(address)?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(PATIENCE))?;
        stream.set_write_timeout(Some(PATIENCE))?;
        Ok(Self { stream, responses: Responses::default(), key: None, accept: "*/*" })
    }

    pub fn key(mut self, key: &str) -> Self {
        self.key = Some(key.to_owned());
        self
    }

    /// Asks for errors as problem documents, which carry their code.
    pub fn problems(mut self) -> Self {
        self.accept = "application/problem+json";
        self
    }

    /// Sets the read timeout.
    pub fn patience(self, wait: Duration) -> io::Result<Self> {
        self.stream.set_read_timeout(Some(wait))?;
        Ok(self)
    }

    /// `path` is below the base path and already encoded.
    pub fn request(&mut self, method: &str, path: &str, body: &str) -> Answer {
        self.try_request(method, path, body).unwrap()
    }

    pub fn get(&mut self, path: &str) -> Answer {
        self.request("GET", path, "")
    }

    pub fn post(&mut self, path: &str, body: serde_json::Value) -> Answer {
        self.request("POST", path, &body.to_string())
    }

    pub fn try_request(&mut self, method: &str, path: &str, body: &str) -> io::Result<Answer> {
        self.try_request_with(method, path, "", body.as_bytes())
    }

    /// A request with more headers, each with its line end, and a body of any bytes.
    pub fn request_with(&mut self, method: &str, path: &str, headers: &str, body: &[u8]) -> Answer {
        self.try_request_with(method, path, headers, body).unwrap()
    }

    pub fn try_request_with(&mut self, method: &str, path: &str, headers: &str, body: &[u8]) -> io::Result<Answer> {
        self.send_request(method, path, headers, body)?;
        self.read_answer(method)
    }

    pub(crate) fn send_request(&mut self, method: &str, path: &str, headers: &str, body: &[u8]) -> io::Result<()> {
        let headers = format!("Accept: {}\r\n{headers}", self.accept);
        self.send(&http::request(method, path, self.key.as_deref(), &headers, body))
    }

    /// Sends these bytes as they are.
    pub fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.stream.write_all(bytes)
    }

    /// Tells the server that nothing more will be sent.
    pub fn close_sending(&mut self) {
        self.stream.shutdown(std::net::Shutdown::Write).unwrap();
    }

    /// Reads one answer. `method` decides whether a body follows.
    pub fn read_answer(&mut self, method: &str) -> io::Result<Answer> {
        let mut answer = self.read(Responses::head)?;
        if method != "HEAD" {
            answer.body = self.read(|responses| responses.body(&answer))?;
        }
        Ok(answer)
    }

    /// Receives until `part` is complete.
    pub(crate) fn read<T>(&mut self, part: impl Fn(&mut Responses) -> io::Result<Option<T>>) -> io::Result<T> {
        loop {
            if let Some(part) = part(&mut self.responses)? {
                return Ok(part);
            }
            if self.responses.is_closed {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            let mut bytes = [0; 8 * 1024];
            match self.stream.read(&mut bytes) {
                Ok(0) => self.responses.is_closed = true,
                Ok(count) => self.responses.received.extend_from_slice(&bytes[..count]),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
    }

    /// Reads to the end of what the server sends; panics when the end does not come.
    pub fn read_to_close(&mut self) -> Vec<u8> {
        let mut rest = std::mem::take(&mut self.responses.received);
        match self.stream.read_to_end(&mut rest) {
            Err(error) if error.kind() != io::ErrorKind::ConnectionReset => panic!("not closed: {error}"),
            Ok(_) | Err(_) => rest,
        }
    }
}

/// Sends a ping over TLS, trusting only the certificates in this file. Returns the raw response.
pub fn https(address: SocketAddr, certificate: &Path) -> String {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(CertificateDer::pem_file_iter(certificate).unwrap().map(Result::unwrap));
    let config = ClientConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()))
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(roots)
        .with_no_client_auth();
    let mut connection = ClientConnection::new(Arc::new(config), ServerName::try_from("localhost").unwrap()).unwrap();
    let mut socket = TcpStream::connect(address).unwrap();
    socket.set_read_timeout(Some(PATIENCE)).unwrap();
    let mut stream = Stream::new(&mut connection, &mut socket);
    stream.write_all(&http::head("GET", "/ping", None, "Connection: close\r\n", 0)).unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap();
    answer
}

/// A request whose head and half of whose body have been sent.
pub struct Late {
    client: Client,
    rest: Vec<u8>,
}

impl Late {
    /// Returns once the server has checked the API key and waits for the rest of the body.
    pub fn begin(server: &Server, key: &str, path: &str, body: &serde_json::Value) -> Self {
        let mut client = Client::connect(server.public);
        let body = body.to_string();
        let (half, rest) = body.as_bytes().split_at(body.len() / 2);
        client.send(&http::head("POST", path, Some(key), "Expect: 100-continue\r\n", body.len())).unwrap();
        // The server sends "100 Continue" when the handler reads the body, which is after it has checked the API key.
        assert_eq!(client.read_answer("POST").unwrap().status, 100);
        client.send(half).unwrap();
        Self { client, rest: rest.to_vec() }
    }

    pub fn finish(mut self) -> Answer {
        self.client.send(&self.rest).unwrap();
        self.client.read_answer("POST").unwrap()
    }
}

/// Percent-encodes a query value.
pub fn encode(text: &str) -> String {
    text.bytes()
        .map(|byte| match byte {
            b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | b'-' | b'_' | b'.' | b'~' => (byte as char).to_string(),
            _ => format!("%{byte:02X}"),
        })
        .collect()
}
