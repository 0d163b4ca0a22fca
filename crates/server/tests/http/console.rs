//! Tests where the console and the OpenAPI description are served. `console/test.sh` tests the console in a browser.

use std::net::SocketAddr;

use crate::harness::{Answer, Client, cluster::Cluster};

fn ask(address: SocketAddr, method: &str, path: &str, header: &str) -> Answer {
    let mut client = Client::connect(address);
    let request = format!("{method} {path} HTTP/1.1\r\nHost: x\r\n{header}\r\nContent-Length: 0\r\n\r\n");
    client.send(request.as_bytes()).unwrap();
    client.read_answer(method).unwrap()
}

#[test]
fn the_public_listener_has_the_console_only_if_configured_and_never_its_admin_routes() {
    for is_on in [false, true] {
        let cluster = Cluster::start_with(1, &format!("public_console = {is_on}"));
        let (public, private) = (cluster.nodes[0].public, cluster.nodes[0].private);
        let root = format!("Authorization: {}", cluster.root_key);
        let tenant = format!("Authorization: {}", cluster.create_key(0, "tenant").0);
        for (address, is_served) in [(private, true), (public, is_on)] {
            let or_404 = |status| if is_served { status } else { 404 };
            let browser = ask(address, "GET", "/", "Accept: text/html,*/*");
            assert_eq!((browser.status, browser.header("location")), (or_404(302), is_served.then_some("console/")));
            assert_eq!(ask(address, "GET", "/", "Accept: */*").status, 404);
            let page = ask(address, "GET", "/console/", "Accept: */*");
            assert_eq!(page.status, or_404(200));
            let policy = page.header("content-security-policy");
            assert_eq!(policy.is_some_and(|policy| policy.starts_with("default-src 'none';")), is_served);
            assert_eq!(ask(address, "PUT", "/console/api/vs/raw?key=k", "X: y").status, or_404(401));
            assert_eq!(ask(address, "DELETE", "/console/api/vs/raw?key=k", &tenant).status, or_404(204));
            assert_eq!(ask(address, "GET", "/openapi.json", "X: y").json()["openapi"], "3.1.0");
        }
        let status = |address, key| ask(address, "GET", "/console/api/admin/cluster/status", key).status;
        assert_eq!([status(private, &root), status(private, &tenant), status(public, &root)], [200, 401, 404]);
    }
}

#[test]
fn a_follower_that_redirects_forwards_the_writes_of_the_console() {
    let cluster = Cluster::start_with(3, "on_follower_write = \"redirect\"");
    let (key, _) = cluster.create_key(0, "tenant");
    let follower = &cluster.nodes[cluster.others(cluster.leader())[0]];
    let delete = |address, base| {
        let status =
            || ask(address, "DELETE", &format!("{base}/vs/raw?key=k"), &format!("Authorization: {key}")).status;
        crate::harness::wait_for("an answer", || Some(status()).filter(|status| *status != 503))
    };
    assert_eq!([delete(follower.public, "/db/api/v1"), delete(follower.private, "/console/api")], [307, 204]);
}
