//! Passes the log of LDK on without secrets. LDK prints the URL of a failed request to Esplora.

use ldk_node::logger::{LogLevel, LogRecord, LogWriter};
use log::Level;
use warpline_http::Secrets;

pub(crate) struct Logs(pub(crate) Secrets);

impl LogWriter for Logs {
    fn log(&self, record: LogRecord<'_>) {
        let level = match record.level {
            LogLevel::Gossip | LogLevel::Trace => Level::Trace,
            LogLevel::Debug => Level::Debug,
            LogLevel::Info => Level::Info,
            LogLevel::Warn => Level::Warn,
            LogLevel::Error => Level::Error,
        };
        log::log!(target: record.module_path, level, "{}", self.0.hide(&record.args.to_string()));
    }
}
