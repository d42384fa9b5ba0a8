//! The wallet page, in Chromium.
