//! Tests the example `custom_resource`, which implements the trait `Store` for a folder of files. Also checks that the
//! code in `docs/guides/stores.md` is quoted from these sources.

#[path = "../src/custom_resource/folder.rs"]
mod folder;

use pactum::BoxError;
use pactum::testing::check_store;

use self::folder::{File, Folder};

const FOLDER: &str = include_str!("../src/custom_resource/folder.rs");

#[tokio::test]
async fn the_folder_is_a_sound_store() -> Result<(), BoxError> {
    let root = tempfile::tempdir()?;
    check_store(
        async || Ok(Folder::open(root.path()).await?),
        |key, number| File { name: key.into(), text: number.to_string() },
        async |folder, key| Ok(folder.read(key).await?),
    )
    .await?;
    Ok(())
}

#[test]
fn the_folder_has_at_most_80_lines_of_code() {
    let code = FOLDER.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with("//"));
    assert!(code.count() <= 80);
}

#[test]
fn a_refusal_in_one_folder_keeps_the_other_unchanged() {
    let text = crate::output_of(env!("CARGO_BIN_EXE_custom_resource"));
    assert!(text.starts_with("soup: committed\n"), "{text}");
    assert!(text.ends_with("../tuesday is not a plain file name\nThe site shows soup.\n"), "{text}");
}

#[test]
fn the_guide_quotes_code_that_runs() {
    let sources =
        [FOLDER, include_str!("../src/custom_resource/main.rs"), include_str!("custom_resource.rs")];
    crate::assert_quotes(include_str!("../../docs/guides/stores.md"), &sources.concat());
}
