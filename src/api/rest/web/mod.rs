//! What a browser loads: the entry page, the console and the Swagger UI.

pub(super) mod console_files;
pub(super) mod pages;
pub(super) mod swagger;
