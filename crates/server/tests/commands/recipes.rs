//! Every recipe of `docs/recipes.md` shows what happens when things go wrong. `tour` runs the page, so each such section is
//! the test of its recipe's unhappy case.

#[test]
fn every_recipe_has_an_unhappy_case_that_is_run() {
    let page = std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/recipes.md")).unwrap();
    let recipes: Vec<_> = page.split("\n## ").skip(1).collect();
    assert!(recipes.len() >= 12, "only {} recipes: has the format of the headings changed?", recipes.len());
    for recipe in recipes {
        let title = recipe.lines().next().unwrap();
        let (_, unhappy) =
            recipe.split_once("\n### If ").unwrap_or_else(|| panic!("`{title}` has no section `### If …`"));
        assert!(
            unhappy.contains("```sh\n") && unhappy.contains("```text\n"),
            "`{title}` does not run its unhappy case"
        );
    }
}
