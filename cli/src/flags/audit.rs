//! The flags of audit, by kube-apiserver's names.

use std::num::{NonZeroU32, NonZeroUsize};
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use clap::{ArgAction, Args, ValueEnum};
use quorate_apiserver_server::audit::{self, Delivery, Log, Policy, Throttle, Truncate, Webhook};

use crate::flags;

const HEADING: &str = "Audit";
const VERSION: &str = "audit.k8s.io/v1";
const DAY: Duration = Duration::from_secs(24 * 60 * 60);

#[derive(Debug, Clone, Args)]
pub(crate) struct AuditFlags {
    /// A Policy of audit.k8s.io/v1: which requests are recorded, and how much of them.
    #[arg(long, help_heading = HEADING, value_name = "FILE")]
    audit_policy_file: Option<PathBuf>,
    /// Write events to this file; - is standard output.
    #[arg(long, help_heading = HEADING, value_name = "FILE")]
    audit_log_path: Option<PathBuf>,
    /// The size at which the file is rotated; 0 is never.
    #[arg(long, help_heading = HEADING, value_name = "MIB", default_value_t = 100)]
    audit_log_maxsize: u32,
    /// How many rotated files are kept; 0 is all.
    #[arg(long, help_heading = HEADING, value_name = "N", default_value_t = 100)]
    audit_log_maxbackup: usize,
    /// Rotated files older than this are removed; 0 is never.
    #[arg(long, help_heading = HEADING, value_name = "DAYS", default_value_t = 366)]
    audit_log_maxage: u32,
    /// Compress rotated files with gzip.
    #[arg(long, help_heading = HEADING, default_value_t = false, action = ArgAction::Set, num_args = 0..=1,
        default_missing_value = "true", value_name = "BOOL")]
    audit_log_compress: bool,
    /// The format of the log file.
    #[arg(long, help_heading = HEADING, value_name = "FORMAT", default_value = "json", value_parser = ["json", "legacy"])]
    audit_log_format: String,
    #[command(flatten)]
    log: LogDelivery,
    /// Post events to the server of this kubeconfig file.
    #[arg(long, help_heading = HEADING, value_name = "FILE")]
    audit_webhook_config_file: Option<PathBuf>,
    /// The delay before the first retry of a failed post.
    #[arg(long, help_heading = HEADING, value_name = "DURATION", default_value = "10s", value_parser = flags::duration,
        alias = "audit-webhook-batch-initial-backoff")]
    audit_webhook_initial_backoff: Duration,
    #[command(flatten)]
    webhook: WebhookDelivery,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Mode {
    Batch,
    Blocking,
    BlockingStrict,
}

/// Both sinks have these flags, each under its own prefix and with its own defaults.
macro_rules! delivery_flags {
    ($name:ident, $prefix:literal, mode $mode:literal, buffer $buffer:literal, wait $wait:literal, throttle $throttle:literal) => {
        delivery_flags!($name, $prefix,
            /// Whether requests wait for their events, a second at most; if strict, they fail without the first.
            mode: Mode, "mode", "MODE", $mode, (value_enum);
            /// Events that may wait; further ones are lost.
            buffer: NonZeroUsize, "batch-buffer-size", "N", $buffer, ();
            /// Events that are delivered at once.
            batch: NonZeroUsize, "batch-max-size", "N", "400", ();
            /// How long an event waits for its batch to fill.
            wait: Duration, "batch-max-wait", "DURATION", $wait, (value_parser = flags::duration);
            /// Limit the rate of batches.
            throttle: bool, "batch-throttle-enable", "BOOL", $throttle, (num_args = 0..=1, default_missing_value = "true");
            /// Batches a second, on average.
            rate: f32, "batch-throttle-qps", "N", "10", ();
            /// Batches in a row after a quiet time.
            burst: NonZeroU32, "batch-throttle-burst", "N", "15", ();
            /// Limit the sizes of events and batches.
            truncate: bool, "truncate-enabled", "BOOL", "false", (num_args = 0..=1, default_missing_value = "true");
            /// A larger event loses its bodies, and is lost if that is not enough.
            event_bytes: usize, "truncate-max-event-size", "BYTES", "102400", ();
            /// A larger batch is split.
            batch_bytes: usize, "truncate-max-batch-size", "BYTES", "10485760", ();
            /// The version of events; there is only one.
            version: String, "version", "VERSION", VERSION, (hide = true);
        );

        impl $name {
            fn delivery(&self) -> anyhow::Result<Delivery> {
                let Self { wait, event_bytes, batch_bytes, .. } = *self;
                ensure!(self.version == VERSION, "--{}version can only be {VERSION}", $prefix);
                ensure!(event_bytes <= batch_bytes, "--{}truncate-max-batch-size is less than one event's", $prefix);
                let pause = self.throttle.then(|| Duration::try_from_secs_f32(self.rate.recip())).transpose();
                let pause = pause.context(concat!("--", $prefix, "batch-throttle-qps must be more than 0"))?;
                Ok(Delivery {
                    mode: match self.mode {
                        Mode::Batch => audit::Mode::Batch,
                        Mode::Blocking => audit::Mode::Blocking,
                        Mode::BlockingStrict => audit::Mode::BlockingStrict,
                    },
                    buffer: self.buffer.get(),
                    batch: self.batch.get(),
                    wait,
                    throttle: pause.map(|pause| Throttle { pause, burst: self.burst.get() }),
                    truncate: self.truncate.then_some(Truncate { event_bytes, batch_bytes }),
                })
            }
        }
    };
    ($name:ident, $prefix:literal,
        $(#[doc = $help:literal] $field:ident: $type:ident, $flag:literal, $value:literal, $default:expr, ($($more:tt)*);)*) => {
        #[derive(Debug, Clone, Args)]
        struct $name {
            $(#[arg(id = concat!($prefix, $flag), long = concat!($prefix, $flag), help = $help.trim_matches([' ', '.']),
                help_heading = HEADING, value_name = $value, default_value = $default, action = ArgAction::Set, $($more)*)]
            $field: $type,)*
        }
    };
}

delivery_flags!(LogDelivery, "audit-log-", mode "blocking", buffer "100000", wait "50ms", throttle "false");
delivery_flags!(WebhookDelivery, "audit-webhook-", mode "batch", buffer "10000", wait "30s", throttle "true");

impl AuditFlags {
    pub(crate) fn config(&self) -> anyhow::Result<Option<audit::Config>> {
        let log = self.audit_log_path.clone().map(|path| Log {
            path,
            legacy_format: self.audit_log_format == "legacy",
            max_bytes: u64::from(self.audit_log_maxsize) << 20,
            max_backups: self.audit_log_maxbackup,
            max_age: DAY * self.audit_log_maxage,
            compress: self.audit_log_compress,
        });
        let initial_backoff = self.audit_webhook_initial_backoff;
        let webhook = self.audit_webhook_config_file.clone().map(|kubeconfig| Webhook { kubeconfig, initial_backoff });
        let file = match (&self.audit_policy_file, log.is_some() || webhook.is_some()) {
            (None, false) => return Ok(None),
            (None, true) => bail!("nothing would be audited without --audit-policy-file"),
            (Some(_), false) => bail!("--audit-policy-file needs --audit-log-path or --audit-webhook-config-file"),
            (Some(file), true) => file,
        };
        let what = || format!("--audit-policy-file {}", file.display());
        let text = std::fs::read_to_string(file).with_context(what)?;
        let policy = quorate_api::config_file::load(&text, |text| Policy::parse(text.as_bytes()));
        Ok(Some(audit::Config {
            policy: policy.map_err(anyhow::Error::msg).with_context(what)?,
            log: log.zip(Some(self.log.delivery()?)),
            webhook: webhook.zip(Some(self.webhook.delivery()?)),
        }))
    }
}

#[cfg(test)]
mod tests {
    use clap::FromArgMatches;

    use super::*;

    #[test]
    fn requests_wait_for_the_file_and_not_for_the_webhook() {
        let matches = AuditFlags::augment_args(clap::Command::new("up")).get_matches_from(["up"]);
        let flags = AuditFlags::from_arg_matches(&matches).unwrap();

        let modes = [flags.log.delivery(), flags.webhook.delivery()].map(|delivery| delivery.unwrap().mode);
        assert_eq!(modes, [audit::Mode::Blocking, audit::Mode::Batch]);
    }
}
