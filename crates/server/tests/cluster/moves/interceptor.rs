//! A proxy for a private listener, which lets the test decide whether the answer to a move's step arrives.

use std::{
    io::{self, BufRead, BufReader, Read, Write},
    net::{SocketAddr, TcpListener, TcpStream},
    sync::mpsc::{Sender, channel},
    thread,
};

use serde_json::Value;

use crate::harness::Client;

/// A step that a node has performed. Dropping this cuts the connection.
pub(super) struct Passed {
    pub(super) step: String,
    go_on: Sender<()>,
}

impl Passed {
    pub(super) fn answer(self) {
        self.go_on.send(()).unwrap();
    }
}

/// Returns the proxy's URL.
pub(super) fn intercept(node: SocketAddr, key: &str, steps: Sender<Passed>) -> String {
    let (listener, key) = (TcpListener::bind("127.0.0.1:0").unwrap(), key.to_owned());
    let url = format!("http://{}", listener.local_addr().unwrap());
    thread::spawn(move || {
        for connection in listener.incoming() {
            let (key, steps) = (key.clone(), steps.clone());
            thread::spawn(move || relay(&connection?, node, &key, &steps));
        }
    });
    url
}

fn relay(mut connection: &TcpStream, node: SocketAddr, key: &str, steps: &Sender<Passed>) -> io::Result<()> {
    let mut reader = BufReader::new(connection);
    let head: Vec<String> = reader.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
    let length = head.iter().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok()).unwrap_or(0);
    let mut body = String::new();
    reader.take(length).read_to_string(&mut body)?;
    let words: Vec<_> = head.first().ok_or(io::ErrorKind::UnexpectedEof)?.split(' ').collect();
    let path = words[1].trim_start_matches("/db/api/v1");
    let answer = Client::try_connect(node)?.key(key).problems().try_request(words[0], path, &body)?;

    if answer.status == 200 && path.ends_with("/move") {
        let step = serde_json::from_str::<Value>(&body)?["step"].as_str().unwrap().to_owned();
        let step =
            if step == "write" && answer.json()["has_taken_over"] == true { "handover".to_owned() } else { step };
        let (go_on, verdict) = channel();
        steps.send(Passed { step, go_on }).map_err(io::Error::other)?;
        verdict.recv().map_err(io::Error::other)?;
    }
    let (status, text) = (answer.status, answer.text());
    let head = format!("HTTP/1.1 {status} -\r\nconnection: close\r\ncontent-length: {}\r\n\r\n", text.len());
    connection.write_all((head + text).as_bytes())
}
