//! An example of a custom resource: one transaction publishes a file in two folders, or in neither. `folder.rs`
//! implements the four methods of the trait `Store`. Run the example with
//! `cargo run -p pactum-examples --bin custom_resource`.

#![allow(clippy::print_stdout, reason = "the example prints its results")]

mod folder;

use pactum::{BoxError, Pactum};

use self::folder::{File, Folder};

#[tokio::main]
async fn main() -> Result<(), BoxError> {
    let place = tempfile::tempdir()?;
    let root = place.path();
    let pactum = Pactum::embedded_strict(format!("sqlite:{}", root.join("log.db").display())).await?;
    let site = pactum.store("site", Folder::open(&root.join("site")).await?).await?;
    let archive = pactum.store("archive", Folder::open(&root.join("archive")).await?).await?;

    // The folder `archive` refuses the file name "../tuesday". So the second transaction aborts, and the folder `site`
    // keeps the first menu.
    for (day, menu) in [("monday", "soup"), ("../tuesday", "stew")] {
        let published = pactum.atomic(async |tx| -> Result<(), BoxError> {
            site.add(&tx, File { name: "menu".into(), text: menu.into() }).await?;
            archive.add(&tx, File { name: day.into(), text: menu.into() }).await?;
            Ok(())
        });
        match published.await {
            Ok(()) => println!("{menu}: committed"),
            Err(error) => println!("{menu}: {error}"),
        }
        println!("The site shows {}.", site.store().read("menu").await?);
    }

    pactum.shutdown().await;
    Ok(())
}
