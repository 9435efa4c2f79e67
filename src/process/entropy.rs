//! Selects the kernel as AWS-LC's entropy source. Its default, CPU jitter, costs more than the rest of an `etcdctl` call.

/// `build.rs` makes the linker put this in place of the function that AWS-LC asks when it chooses the source.
#[allow(unsafe_code, reason = "only the linker's `--wrap` refers to this name")]
#[unsafe(export_name = env!("ENTROPY_SWITCH"))]
extern "C" fn prefers_kernel_entropy() -> std::ffi::c_int {
    1
}

#[cfg(test)]
mod tests {
    #[test]
    fn cpu_jitter_is_off_where_the_linker_can_wrap() {
        assert_eq!(aws_lc_rs::try_fips_cpu_jitter_entropy().is_ok(), cfg!(target_vendor = "apple"));
    }
}
