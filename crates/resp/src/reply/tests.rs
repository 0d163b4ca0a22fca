use super::*;

fn written(version: Version, write: fn(&mut Writer<'_>)) -> String {
    let mut buffer = Vec::new();
    write(&mut Writer::new(&mut buffer, version));
    String::from_utf8(buffer).unwrap()
}

/// The bytes of Redis 7.0: most of them are its answers to `DEBUG PROTOCOL`.
#[test]
fn each_type_is_sent_as_redis_sends_it() {
    type Case = (fn(&mut Writer<'_>), &'static str, &'static str);
    let cases: [Case; 15] = [
        (|reply| reply.simple("OK"), "+OK\r\n", "+OK\r\n"),
        (|reply| reply.error("ERR", "no such key"), "-ERR no such key\r\n", "-ERR no such key\r\n"),
        (|reply| reply.integer(-12345), ":-12345\r\n", ":-12345\r\n"),
        (|reply| reply.bytes(b"a\r\nb"), "$4\r\na\r\nb\r\n", "$4\r\na\r\nb\r\n"),
        (|reply| reply.bytes(b""), "$0\r\n\r\n", "$0\r\n\r\n"),
        (|reply| reply.null(), "$-1\r\n", "_\r\n"),
        (|reply| reply.null_array(), "*-1\r\n", "_\r\n"),
        (|reply| reply.boolean(true), ":1\r\n", "#t\r\n"),
        (|reply| reply.boolean(false), ":0\r\n", "#f\r\n"),
        (|reply| reply.double(2.75), "$4\r\n2.75\r\n", ",2.75\r\n"),
        (|reply| reply.verbatim("a\nb"), "$3\r\na\nb\r\n", "=7\r\ntxt:a\nb\r\n"),
        (|reply| reply.array(3), "*3\r\n", "*3\r\n"),
        (|reply| reply.map(3), "*6\r\n", "%3\r\n"),
        (|reply| reply.set(3), "*3\r\n", "~3\r\n"),
        (|reply| reply.push(2), "*2\r\n", ">2\r\n"),
    ];
    for (write, resp2, resp3) in cases {
        assert_eq!(written(Version::Resp2, write), resp2);
        assert_eq!(written(Version::Resp3, write), resp3);
    }
}

#[test]
fn text_cannot_end_its_line() {
    let write = |reply: &mut Writer<'_>| {
        reply.error("ERR", format_args!("unknown command '{}'", "x\r\n+OK\r\n"));
        reply.simple("a\nb");
    };
    assert_eq!(written(Version::Resp2, write), "-ERR unknown command 'x  +OK  '\r\n+a b\r\n");
}
