//! Forwards LDK's log with secrets redacted. LDK prints the URL of a failed request, and the token
//! of the LSP.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering::Relaxed},
};

use ldk_node::logger::{LogLevel, LogRecord, LogWriter};
use log::Level;
use warpline_http::Secrets;

use crate::provider::FeeOfferExpiries;

pub(crate) struct RedactingLogger {
    pub(crate) urls: Vec<Secrets>,
    pub(crate) token: Option<String>,
    /// Reads the expiry of the LSP's fee offers from trace lines, because LDK Node does not return it.
    pub(crate) fee_offers: Arc<FeeOfferExpiries>,
    /// Whether a request for rapid gossip sync has ended. LDK Node reports a failure only in its log.
    pub(crate) has_attempted_rgs: Arc<AtomicBool>,
}

impl LogWriter for RedactingLogger {
    fn log(&self, record: LogRecord<'_>) {
        let target = record.module_path;
        if record.level == LogLevel::Trace
            && self.fee_offers.is_ordering()
            && target.ends_with("peer_handler")
        {
            self.fee_offers.read(&record.args.to_string());
        }
        if record.level >= LogLevel::Info
            && record.args.to_string().starts_with("Background sync of RGS")
        {
            self.has_attempted_rgs.store(true, Relaxed);
        }
        let level = match record.level {
            LogLevel::Gossip | LogLevel::Trace => Level::Trace,
            LogLevel::Debug => Level::Debug,
            LogLevel::Info => Level::Info,
            LogLevel::Warn => Level::Warn,
            LogLevel::Error => Level::Error,
        };
        if !log::log_enabled!(target: target, level) {
            return;
        }
        let mut text = self.urls.iter().fold(record.args.to_string(), |text, it| it.hide(&text));
        if let Some(token) = self.token.as_ref().filter(|it| !it.is_empty()) {
            text = text.replace(token, "…");
        }
        // With the LSPS2 service enabled, LDK logs "failed to handle" for each channel that is not one of its JIT
        // channels. A cooperative close is no error either.
        let is_noise =
            text.starts_with("LSPS2 service failed to handle") || text.ends_with("Coop Closed");
        log::log!(target: target, if is_noise { Level::Debug } else { level }, "{text}");
    }
}
