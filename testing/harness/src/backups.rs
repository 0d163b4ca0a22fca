//! Backups that are too large for the buffers of a connection, and readers that stall.

use insidb_testkit::Random;

use crate::{BASE, Client, Server};

/// The metric of backups that ended early.
pub const CUT_OFF: &str = "insidb_backups_total{outcome=\"cut off\"}";

/// Stores this many MiB of incompressible data, under the keys `noise0` and so on.
pub fn fill(server: &Server, mebibytes: usize) {
    let (mut client, mut random) = (server.client(&server.root_key), Random::new(1));
    for n in 0..mebibytes {
        let noise: Vec<u8> = (0..1 << 17).flat_map(|_| random.next().to_le_bytes()).collect();
        assert_eq!(client.request_with("PUT", &format!("/vs/raw?key=noise{n}"), "", &noise).status, 201);
    }
}

/// Requests a backup, and reads only the response headers. `None` if the node refuses.
pub fn begin(server: &Server) -> Option<Client> {
    let mut client = Client::connect(server.private);
    let head = format!("GET {BASE}/admin/backup HTTP/1.1\r\nHost: x\r\nAuthorization: {}\r\n\r\n", server.root_key);
    client.send(head.as_bytes()).unwrap();
    (client.read_answer("HEAD").unwrap().status == 200).then_some(client)
}
