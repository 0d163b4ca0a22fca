//! `insic apply` and a tenant that moves.

use std::fs;

use super::Pair;

#[test]
fn a_tenant_that_has_moved_is_not_made_again_and_has_its_label_when_it_returns() {
    let (mut pair, dir) = (Pair::start(1), tempfile::tempdir().unwrap());
    let [file, secrets] = ["tenants.toml", "secrets"].map(|name| dir.path().join(name).to_str().unwrap().to_owned());
    fs::write(&file, "owner = \"team\"\n[tenants.shop]\n").unwrap();
    let run = |pair: &mut Pair, profile, arguments: &[&str], expected: (i32, &str)| {
        let (exit, printed) = pair.run(&[&["--profile", profile], arguments].concat(), None);
        assert!(exit == Some(expected.0) && printed.contains(expected.1), "{exit:?} {printed}");
    };
    let apply = ["apply", &file, "--secrets", &secrets];
    run(&mut pair, "source", &apply, (0, "create  shop"));
    pair.succeed("shop", &[]);
    run(&mut pair, "source", &apply, (0, "it has moved"));
    run(&mut pair, "source", &["keys", "delete", "shop", "--if-moved"], (0, ""));
    run(&mut pair, "source", &apply, (0, "it has moved"));
    let again = r#"{"label":"team/shop","key_name":"shop","rights":{"write":[""]},"limits":{},"secret_sha256":"#;
    let again = format!("{again}\"{}\"}}", "7".repeat(64));
    assert_eq!(pair.clusters[super::SOURCE].admin(0, "POST", "/admin/api/declare", &again).status, 409);
    run(&mut pair, "target", &apply, (2, "adopt that tenant"));
    run(&mut pair, "target", &["keys", "move", "shop", "--to", "source"], (0, ""));
    run(&mut pair, "source", &["keys", "show", "shop"], (0, "label    team/shop"));
}
