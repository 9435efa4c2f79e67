#!/bin/sh
# The compiler of `cargo xtask coverage`, for the workspace's crates. The simulator's crates need counters too, because
# they instantiate the generic code of the driver.
case "$CARGO_CRATE_NAME" in
detcd_core | detcd_archive | detcd_driver | detcd_runtime_sim | detcd_simtests | detcd_testkit | detcd_*_properties | etcdsim)
    exec "$@" -C instrument-coverage
    ;;
*) exec "$@" ;;
esac
