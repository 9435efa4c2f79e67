//! The flags of the recorder, `--record*`.
use super::Values;
use detcd_runtime_tokio::process::recorder::{Recorder, Settings};
use std::path::PathBuf;

/// `None`: the member is not recorded.
pub fn from_values(values: &Values) -> Result<Option<Settings>, String> {
    let folder = values.text("record");
    if folder.is_empty() {
        return Ok(None);
    }
    let bytes_max = values.unsigned("record-max-bytes");
    if bytes_max == 0 {
        return Err("--record-max-bytes must be >0".to_string());
    }
    Ok(Some(Settings {
        dir: PathBuf::from(folder),
        build: detcd_build_info::BUILD,
        bytes_max,
        age_max: values.duration("record-max-age"),
        is_redacted: values.switch("record-hashed-values"),
    }))
}

/// Starts the recorder. The error is for the operator.
pub fn start(settings: Option<&Settings>) -> Result<Option<Recorder>, String> {
    let Some(settings) = settings else { return Ok(None) };
    let recorder = Recorder::start(settings.clone())
        .map_err(|error| format!("cannot record into {}: {error}", settings.dir.display()))?;
    tracing::info!(folder = %settings.dir.display(), "recording the inputs of the core");
    Ok(Some(recorder))
}
