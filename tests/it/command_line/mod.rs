//! The `nomad` command.

mod bench;
mod byte_order_mark;
mod clients;
mod conditions;
mod dev;
mod earth;
mod files;
mod history;
mod history_ranges;
mod history_search;
mod import_targets;
mod keys;
mod polygon_file;
mod process;
mod secure;
mod spatial_pages;
mod track_files;
mod tracks;
mod watch;
