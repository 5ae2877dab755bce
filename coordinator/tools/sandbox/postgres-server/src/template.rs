//! The data of a new server, made once and then copied: a copy takes a tenth of the time.
//!
//! Templates are kept in the directory that `TEST_SERVER_TEMPLATES` names, for all processes that have this variable.
//! The program that sets it removes the directory. Without the variable there are no templates.

use std::fs::{self, DirBuilder, File};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use crate::daemon::copy_directory;
use crate::error::ServerError;

const VARIABLE: &str = "TEST_SERVER_TEMPLATES";

/// Where the data of a new server came from.
pub(crate) enum Origin {
    /// The server's program made it.
    Made,
    /// It is a copy, with the password and still with the identity of the template.
    Copied { password: String },
}

/// Creates the directory `data`, as a copy of the template for this program and these options. If there is none, `make`
/// creates it, with `password`, and the result becomes the template.
pub(crate) fn copy_or_make(
    program: &Path,
    options: &[String],
    data: &Path,
    password: &str,
    make: impl FnOnce() -> Result<(), ServerError>,
) -> Result<Origin, ServerError> {
    let Some(template) = path(program, options) else { return make().map(|()| Origin::Made) };
    let failed = || ServerError::io(format!("cannot use the template {}", template.display()));
    let (template_data, template_password) = (template.join("data"), template.join("password"));
    let lock = lock(&template).map_err(failed())?;
    if template_data.exists() {
        drop(lock); // it never changes again
        copy_directory(&template_data, data)?;
        return Ok(Origin::Copied { password: fs::read_to_string(template_password).map_err(failed())? });
    }
    make()?;
    // It gets its name last, so that a process that is killed here leaves no half of a template.
    let unfinished = tempfile::tempdir_in(&template).map_err(failed())?;
    let copy = unfinished.path().join("data");
    copy_directory(data, &copy)?;
    fs::write(template_password, password).map_err(failed())?;
    fs::rename(copy, template_data).map_err(failed())?;
    Ok(Origin::Made)
}

/// Whether this process uses templates, as only tests do.
pub(crate) fn has_templates() -> bool {
    std::env::var_os(VARIABLE).is_some()
}

fn path(program: &Path, options: &[String]) -> Option<PathBuf> {
    let templates = std::path::absolute(std::env::var_os(VARIABLE)?).ok()?;
    let installed = fs::metadata(program).and_then(|file| file.modified()).ok();
    let mut hasher = DefaultHasher::new();
    (program, installed, options, rustix::process::geteuid().as_raw()).hash(&mut hasher);
    Some(templates.join(format!("{}-{:016x}", program.file_name()?.display(), hasher.finish())))
}

/// Waits until no other thread or process is making this template.
fn lock(template: &Path) -> io::Result<File> {
    DirBuilder::new().recursive(true).mode(0o700).create(template)?;
    let file = File::create(template.join("lock"))?;
    file.lock()?;
    Ok(file)
}
