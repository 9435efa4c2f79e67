//! Makes AWS-LC seed its generator from the kernel, with `src/process/entropy.rs`. ADR 10 has the reasons.
use std::env;

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    // The symbols of the library `aws_lc_1_2_3_crypto` have the prefix `aws_lc_1_2_3_`.
    let prefix = env::vars_os().find_map(|(name, library)| {
        name.to_str()?.strip_prefix("DEP_AWS_LC_RS_")?.strip_suffix("_LIBCRYPTO")?;
        library.to_str()?.strip_suffix("crypto").map(str::to_owned)
    });
    let symbol = prefix.unwrap_or_default() + "CRYPTO_get_vm_ube_supported";
    println!("cargo::rustc-env=ENTROPY_SWITCH=__wrap_{symbol}");
    // Apple's linker lacks the option.
    if env::var("CARGO_CFG_TARGET_VENDOR").is_ok_and(|vendor| vendor != "apple") {
        println!("cargo::rustc-link-arg=-Wl,--wrap={symbol}");
    }
}
