//! The [Redis client](insidb_testkit::redis) on a blocking socket. It sends anything, and reads replies as lines of text.

use std::{
    io::{Read, Write},
    net::{SocketAddr, TcpStream},
    sync::mpsc::{self, TryRecvError},
    thread,
};

use insidb_testkit::redis::{self, Replies};

use crate::{PATIENCE, Server, wait_for};

/// One connection.
pub struct Redis<S = TcpStream> {
    pub stream: S,
    replies: Replies,
    received: Vec<u8>,
}

impl Redis {
    pub fn connect(address: SocketAddr) -> Self {
        let stream = TcpStream::connect(address).unwrap();
        stream.set_nodelay(true).unwrap();
        stream.set_read_timeout(Some(PATIENCE)).unwrap();
        stream.set_write_timeout(Some(PATIENCE)).unwrap();
        Self::over(stream)
    }

    /// A connection that has authenticated.
    pub fn login(server: &Server, key: &str) -> Self {
        Self::login_at(server.resp.unwrap(), key)
    }

    pub fn login_at(address: SocketAddr, key: &str) -> Self {
        let mut redis = Self::connect(address);
        assert_eq!(redis.ask(&["AUTH", key]), "OK");
        redis
    }
}

impl<S: Read + Write> Redis<S> {
    pub fn over(stream: S) -> Self {
        Self { stream, replies: Replies::default(), received: Vec::new() }
    }

    pub fn ask(&mut self, args: &[&str]) -> String {
        self.send(&redis::command(args));
        self.read().unwrap()
    }

    /// Sends commands together, and returns their replies. Spaces separate a command's words, except in one word that
    /// may stand in double quotes.
    pub fn pipeline(&mut self, commands: &[impl AsRef<str>]) -> Vec<String> {
        self.send(&redis::pipeline(commands));
        commands.iter().map(|_| self.read().unwrap()).collect()
    }

    /// Repeats a script until it finishes within its time limit, which any script can miss on a busy machine. `args`
    /// begins with the number of keys.
    pub fn eval(&mut self, script: &str, args: &[&str]) -> String {
        let words = [&["EVAL", script], args].concat();
        let is_late = |reply: &str| reply.starts_with("-ERR the script took too long") || reply.contains("try again");
        wait_for(script, || Some(self.ask(&words)).filter(|reply| !is_late(reply)))
    }

    pub fn send(&mut self, bytes: &[u8]) {
        self.stream.write_all(bytes).unwrap();
    }

    /// The next reply as text: an error with its minus, null as `nil`. None when the connection was closed.
    pub fn read(&mut self) -> Option<String> {
        loop {
            if let Some(reply) = self.replies.take(&mut self.received).unwrap() {
                return Some(reply.to_string());
            }
            let mut bytes = [0; 64 * 1024];
            match self.stream.read(&mut bytes).unwrap() {
                0 => return None,
                count => self.received.extend_from_slice(&bytes[..count]),
            }
        }
    }
}

/// Runs `work` while another thread repeats `step`.
pub fn meanwhile<T>(mut step: impl FnMut() + Send, work: impl FnOnce() -> T) -> T {
    // The sender is dropped even if `work` panics, which ends the thread.
    let (working, ended) = mpsc::channel::<()>();
    thread::scope(|scope| {
        scope.spawn(move || {
            while ended.try_recv() == Err(TryRecvError::Empty) {
                step();
            }
        });
        let _working = working;
        work()
    })
}
