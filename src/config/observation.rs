//! Settings of the log, profiles, traces, the audit log and the recorder.
use super::{Values, recording};
use crate::logging::{self, RotatedFile, Rotation};
use detcd_runtime_tokio::{
    observe::{
        Collector, Observers,
        audit::AuditLog,
        spans::{SAMPLE_ALL, Tracer},
    },
    process::recorder,
};
use std::{
    io::{self, Write},
    path::Path,
    sync::Arc,
};
use tokio::runtime::Handle;

/// The settings of profiles, traces, the audit log and the recorder.
#[derive(Clone, Debug)]
pub struct Observation {
    pub enable_pprof: bool,
    pub tracing: Option<Tracing>,
    /// A path, `stdout` or `stderr`; empty for none.
    pub audit_log: String,
    pub(crate) audit_log_rotation: Rotation,
    /// `None`: the core is not recorded.
    pub recording: Option<recorder::Settings>,
}

#[derive(Clone, Debug)]
pub struct Tracing {
    pub collector: Collector,
    /// How many of a million traces that begin at this member are sampled.
    pub sampled: u32,
}

impl Values {
    pub(crate) fn logging(&self) -> logging::Flags<'_> {
        logging::Flags {
            level: self.text("log-level"),
            format: self.text("log-format"),
            outputs: self.text("log-outputs"),
            rotation: self.switch("enable-log-rotation").then(|| self.text("log-rotation-config-json")),
        }
    }
}

impl Observation {
    /// Errors have etcd's texts.
    pub fn from_values(values: &Values) -> Result<Observation, String> {
        const ROTATION: &str = "audit-log-rotation-config-json";
        let tracing = values.switch("enable-distributed-tracing").then(|| tracing(values)).transpose()?;
        Ok(Observation {
            enable_pprof: values.switch("enable-pprof"),
            tracing,
            audit_log: values.text("audit-log").to_string(),
            audit_log_rotation: Rotation::parse(values.text(ROTATION))
                .map_err(|why| format!("--{ROTATION}: {why}"))?,
            recording: recording::from_values(values)?,
        })
    }

    /// Opens the audit log and starts the tracer. `None` if both are off. The error is for the operator.
    pub fn observers(&self, on: &Handle) -> Result<Option<Arc<Observers>>, String> {
        let output: io::Result<Option<Box<dyn Write + Send>>> = match &*self.audit_log {
            "" => Ok(None),
            "stdout" => Ok(Some(Box::new(io::stdout()))),
            "stderr" => Ok(Some(Box::new(io::stderr()))),
            path => RotatedFile::open(Path::new(path), self.audit_log_rotation)
                .map(|file| Some(Box::new(file) as _)),
        };
        let audit = output.and_then(|output| output.map(AuditLog::start).transpose());
        let audit =
            audit.map_err(|error| format!("cannot open the audit log {}: {error}", self.audit_log))?;
        let tracer = self.tracing.as_ref().map(|tracing| {
            tracing::info!(address = tracing.collector.address, "distributed tracing setup enabled");
            Tracer::start(tracing.collector.clone(), tracing.sampled, on)
        });
        let tracer = tracer.transpose()?;
        let is_on = audit.is_some() || tracer.is_some();
        Ok(is_on.then(|| Arc::new(Observers { audit, tracer })))
    }
}

fn tracing(values: &Values) -> Result<Tracing, String> {
    let invalid = |why: &str| format!("distributed tracing configurition is not valid: ({why})");
    let sampled = u32::try_from(values.signed("distributed-tracing-sampling-rate").min(i64::from(u32::MAX)))
        .map_err(|_| invalid("tracing sampling rate must be positive"))?;
    if sampled > SAMPLE_ALL {
        return Err(invalid(&format!("tracing sampling rate must be less than {SAMPLE_ALL}")));
    }
    let text = |name| values.text(name).to_string();
    let collector = Collector {
        address: text("distributed-tracing-address"),
        service_name: text("distributed-tracing-service-name"),
        instance_id: text("distributed-tracing-instance-id"),
    };
    Ok(Tracing { collector, sampled })
}
