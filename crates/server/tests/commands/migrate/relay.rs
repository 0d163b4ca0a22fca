//! A relay that lets a test act at an exact point of a conversation.

use std::{
    io::{Read, Write},
    net::{Shutdown, TcpListener, TcpStream},
    sync::{Arc, Mutex},
    thread::Builder,
};

/// Returns the relay's port. `hook` sees the bytes of both directions first, and returns whether they pass.
pub(super) fn relay(port: u16, hook: impl FnMut(&str) -> bool + Send + 'static) -> u16 {
    let (listener, hook) = (TcpListener::bind("127.0.0.1:0").unwrap(), Arc::new(Mutex::new(hook)));
    let own_port = listener.local_addr().unwrap().port();
    let accept = move || {
        while let (Ok((client, _)), Ok(server)) = (listener.accept(), TcpStream::connect(("127.0.0.1", port))) {
            for ends in [[&client, &server], [&server, &client]] {
                let ([mut from, mut to], hook) = (ends.map(|end| end.try_clone().unwrap()), hook.clone());
                let carry = move || {
                    let mut buffer = [0; 1 << 16];
                    while let Ok(length @ 1..) = from.read(&mut buffer) {
                        if hook.lock().unwrap()(&String::from_utf8_lossy(&buffer[..length])) {
                            drop(to.write_all(&buffer[..length]));
                        }
                    }
                    drop(to.shutdown(Shutdown::Both));
                };
                Builder::new().spawn(carry).unwrap();
            }
        }
    };
    Builder::new().spawn(accept).unwrap();
    own_port
}

/// A relay that runs `act` before it first passes `words` on.
pub(super) fn before(port: u16, words: &'static str, act: impl FnOnce() + Send + 'static) -> u16 {
    let mut act = Some(act);
    relay(port, move |text| {
        act.take_if(|_| text.contains(words)).into_iter().for_each(|act| act());
        true
    })
}
